name: shop
services:
  web:
    build: .
    depends_on:
      db: {condition: service_healthy}
    pre_start:
      # The pause would let a task that does not wait start first.
      - image: servers
        command:
          - psql
          - postgresql://postgres@db
          - --command=SELECT pg_sleep(1)
          - --command=CREATE TABLE IF NOT EXISTS steps (ended timestamptz); INSERT INTO steps VALUES (now())
    # The application listens only on localhost, so every request passes the sidecar.
    ports:
      - {published: 443, target: 80, x-tls: shop.example.com}
      - {published: 8080, target: 80, x-path: /}
      - {published: 8081, target: 80, x-forward: kernel}
    stop_signal: SIGKILL
    deploy:
      replicas: 3
      update_config: {order: start-first, parallelism: 0, monitor: 1s}
    x-update-canary: 30%
    x-update-promote: manual
    # Slow answers on a busy machine must not count against a version.
    x-update-bake: 20m
    x-update-warm-up: 10m
  proxy:
    image: servers
    network_mode: service:web
    command: [nginx, -e, stderr, -c, /nginx.conf]
    configs: [{source: nginx, target: /nginx.conf}]
  db:
    image: servers
    user: postgres
    environment: {PGDATA: /var/tmp/db}
    command:
      - sh
      - -ec
      - |
        if [ ! -e $$PGDATA ]; then
          initdb --no-sync --no-instructions
          echo 'host all all all trust' >>$$PGDATA/pg_hba.conf
        fi
        exec postgres -h '*' -k /tmp
    # A new volume gets the mode of this directory, in which every user can write.
    volumes: ["data:/var/tmp"]
    ports: ["5432:5432"]
    stop_signal: SIGINT
    deploy: {update_config: {monitor: 1s}}
    healthcheck: {test: [CMD, pg_isready, -h, localhost, -t, "20"], interval: 2s, start_period: 3m}
jobs:
  report:
    image: servers
    command:
      - psql
      - postgresql://postgres@db
      - --command=CREATE TABLE IF NOT EXISTS reports (made timestamptz); INSERT INTO reports VALUES (now())
    triggers:
      schedule: [{cron: "* * * * *"}]
volumes:
  data:
configs:
  nginx:
    content: |
      daemon off; user root; pid /run/nginx.pid; error_log stderr; events {}
      http { access_log off; server {
        listen 80;
        add_header Via sidecar;
        location / { proxy_pass http://127.0.0.1:8000/cgi-bin/page; }
      } }
