name: shop
services:
  db:
    image: 127.0.0.1:9/postgres
    command: [/image/start-postgres]
    stop_signal: SIGINT
    secrets: [password]
    environment:
      POSTGRES_USER: app
      POSTGRES_DB: shop
      POSTGRES_PASSWORD_FILE: /run/secrets/password
      FIRST_SQL: CREATE TABLE orders (id int)
      REVISION: "1"
    volumes:
      # One directory above the image's VOLUME.
      - {type: bind, source: ./data, target: /var/lib/postgresql}
  web:
    image: 127.0.0.1:9/official
    command: [bash, -c, 'export SEARCH_PATH=$$PATH; busybox httpd -p 22; busybox httpd -p 80 -h /image; sleep 9999']
    stop_signal: SIGKILL
    secrets: [password]
    environment: {DATABASE: shop}
    deploy: {update_config: {order: stop-first}}
    x-update-warm-up: 10s
    ports:
      - {published: 80, target: 80, x-host: shop.test, x-basic-auth: staff}
      - 2222:22
secrets:
  password: {file: ./password}
  staff: {file: ./staff}
