# Every Compose key that has an effect or is accepted without one. A test of `compose` asks for new keys.
version: "3.9"
name: app
include: [{path: included.yaml, project_directory: ., env_file: []}]
services:
  patroni:
    image: whoami
    x-primary: {http: /primary, port: 8008}
  sentinel:
    image: whoami
    x-primary: {command: is-master}
  web:
    image: web
    build: .
    command: [serve, --fast]
    entrypoint: /init
    hostname: web
    domainname: shop.test
    user: "1:2"
    working_dir: /srv
    stop_signal: SIGINT
    stop_grace_period: 3s
    container_name: front
    links: ["db:database"]
    labels: {team: shop}
    environment: {A: "${SECRET}"}
    env_file: [{path: missing.env, required: false}]
    platform: linux/arm64
    pull_policy: always
    attach: false
    develop: {}
    expose: [81]
    logging: {driver: local, options: {max-size: 1m}}
    healthcheck: {test: [CMD, check], interval: 1s, timeout: 2s, retries: 3, start_period: 4s, start_interval: 5s}
    depends_on:
      db: {condition: service_healthy, required: true, restart: true}
      job: {condition: service_completed_successfully}
    networks:
      back: {aliases: [www], priority: 1, gw_priority: 1, ipv4_address: 10.5.0.9, ipv6_address: "fd00::9"}
    ports:
      - 8080:80
      - {target: 53, published: 53, protocol: udp, mode: host, name: dns, app_protocol: dns}
      - {target: 81, published: 8081, host_ip: 127.0.0.1}
      - {target: 82, published: 443, x-tls: shop.test}
      - {target: 83, published: 8443, x-tls: {names: [own.test], cert: outside, raw: true}}
    secrets: [{source: file, target: key, uid: "1", gid: "2", mode: 0400}, variable]
    configs: [{source: inline, target: /etc/site, uid: "3", gid: "4", mode: 0440}, file, variable, outside]
    deploy:
      mode: replicated
      replicas: 2
      endpoint_mode: vip
      labels: {tier: front}
      update_config:
        {parallelism: 2, delay: 1s, monitor: 2s, max_failure_ratio: 0.5, failure_action: rollback, order: start-first}
      rollback_config:
        {parallelism: 3, delay: 3s, monitor: 4s, max_failure_ratio: 0.25, failure_action: continue, order: stop-first}
      restart_policy: {condition: on-failure, delay: 1s, max_attempts: 2, window: 3s}
      placement:
        constraints: [node.role == worker]
        preferences: [{spread: node.labels.zone}]
        max_replicas_per_node: 1
      resources:
        limits: {cpus: "0.5", memory: 64M, pids: 100}
        reservations:
          cpus: 0.25
          memory: 32M
          generic_resources: [{discrete_resource_spec: {kind: ssd, value: 2}}]
          devices: [{driver: nvidia, count: 1, capabilities: [gpu], options: {a: b}}]
  db:
    image: db
    restart: always
    scale: 1
    cpus: 1.5
    mem_limit: 1g
    mem_reservation: 512m
    pids_limit: 50
    tmpfs: /run
    healthcheck: {test: check}
    networks: [back, outside]
    volumes:
      - data:/short:ro
      - {type: volume, source: outside, target: /a, volume: {nocopy: true, subpath: a, labels: {a: b}}}
      - type: bind
        source: /srv
        target: /b
        read_only: true
        consistency: cached
        bind: {propagation: rslave, recursive: disabled, create_host_path: true, selinux: z}
      - {type: tmpfs, target: /c, tmpfs: {size: 1m, mode: 0700}}
  job:
    image: job
    healthcheck: {disable: true}
    deploy: {mode: replicated-job, replicas: 3}
    x-max-concurrent: 2
  manual:
    image: job
    deploy: {mode: replicated-job}
    x-manual-trigger: true
  nightly:
    extends: {file: included.yaml, service: base}
    deploy: {mode: global-job}
    x-schedule: 0 4 * * 0
    x-schedule-timezone: Europe/Berlin
    x-schedule-concurrency: queue
    x-schedule-missed-fires: skip
    x-schedule-timeout: 5m
  api:
    build:
      context: .
      dockerfile: Dockerfile.api
      additional_contexts: {base: "docker-image://base"}
      args: {A: b}
      cache_from: [api]
      cache_to: [type=inline]
      entitlements: [network.host]
      extra_hosts: ["one=10.0.0.1"]
      isolation: default
      labels: {a: b}
      network: host
      no_cache: true
      no_cache_filter: [last]
      platforms: [linux/amd64]
      privileged: true
      provenance: true
      pull: true
      sbom: true
      secrets: [{source: variable, target: token}]
      shm_size: 1m
      ssh: [default]
      tags: ["api:1"]
      target: last
      ulimits: {nofile: {soft: 1, hard: 2}}
    pre_start:
      - image: migrate
        command: [up]
        entrypoint: /migrate
        environment: {A: b}
        env_file: [{path: missing.env, required: false}]
        user: root
        working_dir: /srv
        privileged: true
        per_replica: false
    networks: [fast]
    ports:
      - {target: 80, published: 8090, x-host: api.test, x-path: /api, x-strip-path: true, x-trust-proxy: 10.0.0.0/16}
      - {target: 81, published: 8094, x-host: a.test, x-redirect-to: a.test, x-basic-auth: outside, x-allow: 10.0.0.0/8, x-response-timeout: 30s}
      - {target: 82, published: 8098, x-trust-proxy: 10.0.0.0/8, x-trust-header: X-Forwarded-User, x-http1-only: true, x-no-keepalive: true}
      - {target: 83, published: 8096, x-tls: own.test, x-passthrough: true}
      - {target: 83, published: 8097, x-tls: {names: own.test, passthrough: true}}
      - {target: 84, published: 8099, x-tls: direct.test, x-task-port: true}
      - {target: 84, published: 8199, x-tls: {names: direct.test, task-port: true}}
    x-check-http: 80/up
    x-check-host: api.test
    x-check-interval: 3s
    x-check-timeout: 2s
    x-check-rise: 4
    x-check-fall: 5
    x-check-start-period: 6s
    x-unhealthy-action: eject
    x-aws-role: arn:aws:iam::123456789012:role/web
    x-instance-metadata: true
    x-lb-policy: least-conn
    x-lb-prefer-local: true
    x-lb-prefer-zone: true
    x-lb-outlier-detection: false
    x-drain-timeout: 7s
    x-update-canary: 25%
    x-update-bake: 8m
    x-update-warm-up: 9s
    x-update-fail-on-5xx: false
    x-update-promote: manual
  sidecar:
    build: {dockerfile_inline: FROM base}
    network_mode: service:api
  sticky:
    image: sticky
    ports: [{target: 80, published: 8095, x-path: /}]
    secrets: [file, aws]
    environment: {KEY: '{{secret "file"}}'}
    networks: [near]
    x-lb-policy: cookie
  green:
    image: green
    ports: [{target: 80, published: 8091, x-proxy-protocol: v2, x-accept-proxy: 10.0.0.0/8}, "8092:80"]
    x-update-strategy: blue-green
    x-update-test: 8092
  scaled:
    image: scaled
    ports: [{target: 80, published: 8093, x-forward: kernel}]
    x-check-tcp: 80
    x-autoscale: 2..4
    x-autoscale-cpu: 60
    x-placement-strategy: binpack
    x-update-min-healthy-percent: 50
    x-update-max-percent: 150
    x-update-progress-deadline: 2m
    x-rollback-min-healthy-percent: 25
    x-rollback-max-percent: 175
    x-rollback-progress-deadline: 3m
  files:
    image: files
    volumes:
      - uploads:/uploads
      - media:/media
      - rows:/rows
      - postgres:/postgres
      - mariadb:/mariadb
      - ./included.yaml:/etc/included.yaml:ro
      - {type: bind, source: ./missing, target: /state, x-volume: state}
  tuned:
    image: tuned
    volumes_from: ["files:ro"]
    annotations: {a: b}
    blkio_config: {weight: 300}
    cpu_count: 1
    cpu_percent: 50
    cpu_period: 100000
    cpu_quota: 50000
    cpu_rt_period: 1000
    cpu_rt_runtime: 500
    cpu_shares: 512
    cpuset: "0"
    isolation: default
    mem_swappiness: 1
    memswap_limit: 1g
    oom_kill_disable: true
    storage_opt: {size: 1G}
  tool:
    image: tool
    profiles: [extra]
    network_mode: host
    cap_add: [NET_ADMIN]
    cap_drop: [MKNOD]
    devices: [{source: /dev/snd, target: /dev/audio, permissions: rw}]
    dns: 10.0.0.53
    dns_opt: [use-vc]
    dns_search: [example.com]
    extra_hosts: ["one=10.0.0.1"]
    gpus: [{driver: nvidia, device_ids: ["0"], capabilities: [utility]}]
    group_add: [mail]
    init: true
    ipc: host
    oom_score_adj: -500
    pid: host
    privileged: true
    read_only: true
    runtime: runc
    security_opt: ["no-new-privileges:true"]
    shm_size: 64m
    stdin_open: true
    sysctls: {kernel.domainname: test}
    tty: true
    ulimits: {nproc: 100, nofile: {soft: 200, hard: 400}}
    userns_mode: host
    x-docker-socket: true
jobs:
  report:
    image: report
    x-constraints: [node.role == worker]
    triggers:
      schedule: [{cron: 30 2 * * *, timezone: Europe/Berlin, concurrency: queue, missed_fires: skip}]
  asked:
    image: asked
    triggers: {manual: true}
networks:
  fast: {x-forward: kernel, enable_ipv4: true, enable_ipv6: false, driver_opts: {com.docker.network.driver.mtu: 1400}}
  near: {x-forward: auto}
  back:
    name: backend
    driver: overlay
    driver_opts: {a: b, encrypted: ""}
    attachable: true
    internal: true
    labels: {team: shop}
    ipam:
      driver: default
      options: {a: b}
      config: [{subnet: 10.5.0.0/24, gateway: 10.5.0.1, ip_range: 10.5.0.0/25, aux_addresses: {a: 10.5.0.2}}]
  outside: {external: true}
volumes:
  uploads: {x-backup: true}
  media: {x-backup: live}
  rows: {x-backup: {dump: pg_dumpall, load: postgres}}
  postgres: {x-backup: postgres}
  mariadb: {x-backup: mariadb}
  data: {name: shop-data, driver: local, driver_opts: {type: tmpfs}, labels: {team: shop}}
  outside: {external: {name: other}}
secrets:
  file: {file: included.yaml, name: key, labels: {team: shop}}
  variable: {environment: SECRET, template_driver: golang}
  aws: {x-aws: /aws/reference/secretsmanager/prod/db, x-key: password}
  outside: {external: true}
configs:
  inline: {content: text, template_driver: golang}
  file: {file: included.yaml, name: included, labels: {team: shop}}
  variable: {environment: SECRET}
  outside: {external: true}
