# The stack of record-objects.
name: shop
x-idle: &idle
  image: busybox
  command: [sleep, "3600"]
  stop_signal: SIGKILL
  deploy:
    placement: {constraints: [node.hostname == host2]}
    update_config: {monitor: 1s}
services:
  web:
    <<: *idle
    command: [httpd, -f, -p, "8080"]
    environment: {VERSION: "${VERSION}", PASSWORD: '{{secret "password"}}'}
    x-lb-policy: cookie
    domainname: shop.test
    depends_on: {db: {condition: service_healthy}}
    pre_start: [{command: [echo, migrated]}]
    networks: [default, back]
    secrets: [password]
    configs: [page]
    ports:
      - {published: 443, target: 8080, x-tls: shop.example.com, x-path: /api, x-strip-path: true}
      - published: 8084
        target: 8080
        x-host: [shop.test, www.shop.test]
        x-redirect-to: shop.test
        x-basic-auth: staff
        x-allow: 10.0.0.0/8
        x-response-timeout: 30s
  worker:
    <<: *idle
    environment: {VERSION: "${VERSION}"}
    depends_on: [web]
  notes:
    image: busybox
    command: [httpd, -f, -p, "8080"]
    stop_signal: SIGKILL
    ports: [{published: 8081, target: 8080, x-forward: kernel}]
    volumes: ["notes:/notes"]
  helper:
    image: caching
    command: [sleep, "3600"]
    stop_signal: SIGKILL
    network_mode: service:web
  db:
    image: busybox
    command: [httpd, -f, -p, "5432"]
    stop_signal: SIGKILL
    healthcheck: {test: [CMD, /bin/busybox, "true"], interval: 2s}
    networks: [back]
    ports: ["127.0.0.1:5432:5432"]
    volumes: ["data:/data", "rows:/rows"]
  built:
    <<: *idle
    image: built:1
    build: image
    pull_policy: build
    # With a program, the stored image would have a megabyte.
    entrypoint: [/busybox]
    volumes: ["/bin/busybox:/busybox:ro", "./site:/site:ro", "./password:/notes:ro"]
  seed:
    image: busybox
    command: ["true"]
    deploy: {mode: replicated-job}
jobs:
  report:
    image: busybox
    command: ["true"]
    triggers: {schedule: [{cron: "* * * jan-dec *", timezone: Europe/Berlin}]}
  tidy:
    image: busybox
    command: ["true"]
    triggers: {manual: true}
networks:
  back: {x-forward: kernel, driver_opts: {com.docker.network.driver.mtu: "1400"}}
volumes:
  data: {x-backup: true}
  rows: {x-backup: {dump: echo rows}}
  notes: {x-backup: {dump: echo notes, load: cat >/notes/text}}
secrets:
  staff: {file: staff}
  password: {file: password}
configs:
  page: {content: "version ${VERSION}"}
