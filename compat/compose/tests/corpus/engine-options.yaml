# Options for the container engine. All of them are in the specification, with Docker's names.
services:
  a:
    image: web
    cap_add: [NET_ADMIN]
    cap_drop: [ALL]
    devices: ["/dev/ttyUSB0:/dev/ttyUSB0"]
    dns: 10.0.0.53
    dns_opt: [use-vc]
    dns_search: [example.com, example.org]
    extra_hosts: ["one=10.0.0.1", "two:10.0.0.2", "host.docker.internal:host-gateway", "six:[::1]"]
    group_add: [mail, 1001]
    init: true
    ipc: host
    pid: host
    privileged: true
    read_only: true
    runtime: runc
    security_opt: ["no-new-privileges:true"]
    shm_size: 64m
    stdin_open: true
    sysctls: {net.core.somaxconn: 1024}
    tty: true
    ulimits: {nproc: 65535, nofile: {soft: 20000, hard: 40000}}
    userns_mode: host
