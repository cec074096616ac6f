name: orders

x-app: &app
  build: .
  secrets: [password]
  environment:
    DATABASE_URL: 'postgres://postgres:{{secret "password" | urlquery}}@db/postgres'

services:
  web:
    <<: *app
    command: web
    ports: ["8080:8000"]
    # Runs once for each new version, before that version starts.
    pre_start:
      - command: migrate
    depends_on:
      db: {condition: service_healthy}
    x-check-http: /health
    deploy:
      replicas: 3
      update_config: {order: start-first}

  worker:
    <<: *app
    command: worker
    # The migration runs before web starts.
    depends_on: [web]

  db:
    image: postgres:17
    pull_policy: missing    # a new image under this tag does not restart the database
    secrets: [password]
    environment:
      POSTGRES_PASSWORD_FILE: /run/secrets/password
    volumes: ["data:/var/lib/postgresql/data"]
    healthcheck: {test: pg_isready -h localhost -U postgres, interval: 2s, start_period: 60s}

jobs:
  cleanup:
    <<: *app
    command: cleanup
    x-schedule-timeout: 30m
    triggers:
      schedule:
        - cron: "30 2 * * *"

volumes:
  data:
    # Scheduled backups include a dump of this database.
    x-backup: postgres

secrets:
  password: {file: ./password.txt}
