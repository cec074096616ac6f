# Files and directories beside the Compose file travel with the stack. Where there are none, a volume keeps the data.
services:
  a: {image: web, volumes: ["./site/default.conf:/etc/nginx/nginx.conf:ro", "./site:/srv", "../up:/up", {type: bind, source: conf, target: /conf}, "/project/data:/data"]}
  b: {image: web, volumes: ["./site:/site", "./conf:/conf"]}
