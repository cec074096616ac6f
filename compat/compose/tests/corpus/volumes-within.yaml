# The mount with the longer path wins, whatever its kind: one config for /etc/nginx/default.conf, and none below /etc/nginx/sub.
services:
  a: {image: web, volumes: ["./site:/etc/nginx:ro", "./files/plain.conf:/etc/nginx/default.conf:ro", "cache:/etc/nginx/sub"]}
  b: {image: web, volumes: ["./site:/srv/:ro"], tmpfs: /srv/sub, configs: [{source: own, target: /srv/default.conf}]}
volumes: {cache: }
configs: {own: {content: own}}
