# A container that fails is started again.
services:
  app:
    image: probe
    restart: on-failure
    volumes: ["data:/data"]
    entrypoint: [sh, -c, 'echo start >>/data/starts; [ $$(wc -l </data/starts) = 2 ] && exec probe "cat /data/starts"']
volumes: {data: {}}
