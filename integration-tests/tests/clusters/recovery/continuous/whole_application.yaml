name: shop
x-client: &client
  image: 127.0.0.1:9/official
  secrets: [password]
  stop_signal: SIGKILL
  environment: {PGHOST: db, PGUSER: app, PGDATABASE: shop, VERSION: "${VERSION}"}
services:
  db:
    image: 127.0.0.1:9/official
    command: [/image/start-postgres]
    secrets: [password]
    stop_signal: SIGINT
    environment: {POSTGRES_USER: app, POSTGRES_DB: shop, POSTGRES_PASSWORD_FILE: /run/secrets/password}
    volumes: ["data:/var/lib/postgresql/data"]
    healthcheck: {test: [CMD, pg_isready, -h, localhost], interval: 1s, start_period: 60s}
  web:
    <<: *client
    command: [busybox, httpd, -f, -p, "80", -h, /image]
    ports: ["8080:80"]
    volumes: ["uploads:/uploads"]
    depends_on: {db: {condition: service_healthy}}
    pre_start:
      - command:
          - sh
          - -ec
          - |
            PGPASSWORD=$$(cat /run/secrets/password) psql -v ON_ERROR_STOP=1 <<SQL
            CREATE TABLE IF NOT EXISTS orders (id int PRIMARY KEY);
            CREATE TABLE IF NOT EXISTS steps (version int);
            ALTER TABLE orders ADD IF NOT EXISTS v$$VERSION int;
            INSERT INTO steps VALUES ($$VERSION);
            SQL
  assets: {image: "stored-assets:${VERSION}", stop_signal: SIGKILL}
volumes:
  data: {}
  uploads: {}
secrets:
  password: {file: ./password}
