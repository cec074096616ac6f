# What Compose accepts although it looks wrong.
services:
  a:
    image: web
    platform: ""
    restart: ""
    dns: ""
    healthcheck: {test: [CMD-SHELL, pg_isready, -U, postgres]}
    volumes: ["/tmp:/x", "/run:/x/", "./missing:/conf.d:ro"]
    tmpfs: [/t, "/t:size=1m"]
    deploy: {placement: {constraints: [node.Labels.Zone == a]}}
    x-user: mine
networks:
  unused: {driver: macvlan, ipam: {config: [{subnet: 10.0.0.0/8}]}}
