# nginx asks Docker's resolver for each request, and so finds a server that was replaced.
#
# after: soon get 10.99.0.1:8110
# after: replace app && soon get 10.99.0.1:8110
services:
  proxy:
    image: programs
    command: [nginx, -c, /nginx.conf]
    configs: [nginx.conf]
    ports: ["8110:80"]
    deploy: {placement: {constraints: [node.hostname == host2]}}
  app: {image: probe, command: [serve app 8000], deploy: {placement: {constraints: [node.hostname == host3]}}}
configs:
  nginx.conf:
    content: |
      daemon off;
      error_log /dev/stderr;
      pid /run/nginx.pid;
      events {}
      http {
          access_log off;
          resolver 127.0.0.11 valid=1s;
          server {
              set $$upstream app;
              location / { proxy_pass http://$$upstream:8000; }
          }
      }
