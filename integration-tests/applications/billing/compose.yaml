# A site, a worker and a scheduled job from one image. VERSION is its tag, and names the flaw that app.py then has.
x-app: &app
  image: app:${VERSION}
  environment: [VERSION]
  volumes: ["./app.py:/app.py:ro"]
  stop_signal: SIGKILL

services:
  web:
    <<: *app
    command: [python3, /app.py, web]
    depends_on: {db: {condition: service_healthy}}
    pre_start: [{command: [python3, /app.py, migrate]}]
    ports: [{published: 8080, target: 80, x-path: /}]
    deploy: {replicas: 2}
    x-update-canary: 25%
    x-update-bake: 40s
  # Only the image ties it to the site.
  worker:
    <<: *app
    command: [python3, /app.py, worker]
  db:
    image: programs
    user: postgres
    environment: {PGDATA: /var/tmp/db}
    command:
      - sh
      - -ec
      - |
        initdb --no-sync --no-instructions
        echo 'host all all all trust' >>$$PGDATA/pg_hba.conf
        exec postgres -h '*' -k /tmp
    volumes: ["data:/var/tmp"]
    healthcheck: {test: [CMD, pg_isready, -h, localhost, -t, "20"], interval: 2s, start_period: 3m}

jobs:
  invoices:
    <<: *app
    command: [python3, /app.py, job]
    depends_on: [web]
    triggers: {schedule: ["* * * * *"]}

volumes: {data: {}}
