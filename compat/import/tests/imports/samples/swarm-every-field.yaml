name: all

services:
  all:
    # WARNING: EndpointSpec.Ports[2] is not imported: {"Protocol":"sctp","TargetPort":9}
    # WARNING: TaskTemplate.ContainerSpec.OfTomorrow is not imported: {"Size":1}
    image: busybox:latest
    entrypoint: [sleep]
    command: ["600"]
    environment:
      Z: "1"
      # WARNING: A has no value: if it is set in your shell when you deploy, the container gets that
      # value
      A:
    labels:
      b: "2"
    group_add: ["7", "5"]
    cap_add: [net_admin]
    cap_drop: [CAP_MKNOD]
    dns: ["10.0.0.2"]
    dns_search: [example.test]
    dns_opt:
      - ndots:2
    healthcheck:
      test: [CMD-SHELL, "true"]
      interval: 1s
      timeout: 9s
      start_period: 3s
      start_interval: 500ms
      retries: 4
    sysctls:
      net.core.somaxconn: "99"
    extra_hosts: [one=10.0.0.1, two=10.0.0.1]
    ulimits:
      nofile:
        soft: 100
        hard: 200
    security_opt:
      - seccomp=unconfined
      - apparmor=unconfined
      - no-new-privileges
      - label=user:u
      - label=role:r
      - label=type:t
      - label=level:s0
    logging:
      driver: local
      options:
        max-size: 1m
    ports:
      - "8080:80"
      - target: 53
        protocol: udp
        mode: host
    networks:
      back:
        aliases: [www, app]
    volumes:
      - type: volume
        source: data
        target: /v
        volume:
          nocopy: true
          subpath: sub
      - type: bind
        source: /etc
        target: /b
        read_only: true
        bind:
          propagation: private
          recursive: disabled
          create_host_path: true
    tmpfs:
      - /t:size=4K,mode=700,noexec
    secrets:
      - source: s
        target: key
        uid: "1"
        gid: "2"
        mode: 0400
    configs:
      - source: c
        uid: "3"
        gid: "4"
        mode: 0440
    hostname: "h{{.Task.Slot}}"
    user: "1:2"
    working_dir: /bin
    stop_signal: SIGKILL
    stop_grace_period: 3s
    init: true
    tty: true
    stdin_open: true
    read_only: true
    oom_score_adj: 5
    # WARNING: nodes offer gpu only if their swarmlet daemon is started with --node-generic-resource
    deploy:
      replicas: 2
      labels:
        a: "1"
      resources:
        limits:
          cpus: "0.5"
          memory: 256M
          pids: 100
        reservations:
          cpus: "0.1"
          memory: 8M
          generic_resources:
            - discrete_resource_spec:
                kind: gpu
                value: 1
      # WARNING: no task runs, so the host with the current data of data is unknown: add a
      # constraint node.hostname == HOST
      placement:
        constraints: [node.role == manager, node.labels.a!=b]
        preferences:
          - spread: node.labels.zone
        max_replicas_per_node: 2
      restart_policy:
        condition: on-failure
        delay: 1s
        max_attempts: 3
        window: 1m
      update_config:
        parallelism: 2
        delay: 1ms
        monitor: 7s
        max_failure_ratio: 0.25
        failure_action: rollback
        order: start-first
      rollback_config:
        parallelism: 3
        delay: 2ms
        monitor: 8s
        max_failure_ratio: 0.5
        failure_action: continue
        order: start-first

networks:
  back:
    # WARNING: the services that stay in Docker Swarm are not in this network. Unless another stack
    # has it, run `swarmlet network create --internal --opt com.docker.network.driver.mtu=1400 --subnet 172.30.0.0/16 back`
    # WARNING: EnableIPv6 is not imported: true
    external: true
    # WARNING: the network is attachable, but `docker run` cannot join it here: use `swarmlet run`

volumes:
  data:
    driver: plugin
    driver_opts:
      device: tmpfs
      type: tmpfs
    labels:
      c: "3"
    name: data

secrets:
  s:
    # WARNING: the driver vault is not imported: the secret keeps the value that you create or copy
    external: true

configs:
  c:
    # WARNING: the content is not text: copy it with `docker config inspect -f '{{printf "%s" .Spec.Data}}' c | head -c -1 | swarmlet config create c -`
    external: true

# Docker Swarm holds these ports until its services are removed: 8080. On the same hosts, publish different ports in the file
