# nginx is a sidecar of an application that listens only on localhost, and that is slow to start.
services:
  app:
    image: programs
    command: [sh, -c, "busybox sleep 2; exec python3 -u -m http.server --bind 127.0.0.1 --directory /srv 8000"]
    configs: [{source: page, target: /srv/index.html}]
    healthcheck: {test: "busybox wget -q -O /dev/null 127.0.0.1:8000", interval: 1s}
    stop_grace_period: 1s
    ports: ["8080:80"]
    deploy:
      replicas: 2
      update_config: {order: start-first, monitor: 1s}
  proxy:
    image: programs
    network_mode: service:app
    command: [nginx, -c, /nginx.conf]
    configs:
      - {source: nginx, target: /nginx.conf}
      # The same path as in the main container, with another content.
      - {source: note, target: /srv/index.html}
  peer:
    image: programs
    command: [python3, -m, http.server, --directory, /srv, "8000"]
    configs: [{source: note, target: /srv/index.html}]
    stop_grace_period: 1s

configs:
  page: {content: "release ${RELEASE:-1}"}
  note: {content: a note}
  nginx:
    content: |
      daemon off;
      error_log /dev/stderr notice;
      pid /run/nginx.pid;
      events {}
      http {
          access_log off;
          server {
              listen 80;
              location / { proxy_pass http://127.0.0.1:8000; }
              location /proxy { return 200 "first proxy"; }
          }
      }
