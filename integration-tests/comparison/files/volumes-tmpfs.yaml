# Temporary file systems, with their options.
services:
  app:
    image: probe
    tmpfs: [/plain, "/options:size=2m,mode=700,uid=1000,gid=1000,exec"]
    volumes: [{type: tmpfs, target: /long, tmpfs: {size: 1048576}}]
    shm_size: 8m
    command:
      - stat -c '%n %a %u %g' /plain /options /long
      - grep -E ' /(plain|options|long|dev/shm) ' /proc/mounts | cut -d ' ' -f 2-4 | sort
