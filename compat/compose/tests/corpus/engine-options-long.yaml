# Long forms. The content of a seccomp profile is part of the specification, because nodes do not have the file.
services:
  a:
    image: web
    devices: [{source: /dev/snd, target: /dev/audio, permissions: rw}, "vendor.com/class=name"]
    extra_hosts: {one: 10.0.0.1, two: [10.0.0.2, "::1"]}
    gpus: [{driver: nvidia, device_ids: ["0", "1"], capabilities: [utility]}]
    oom_score_adj: -500
    security_opt: ["seccomp:files/seccomp.json", "apparmor=unconfined", "systempaths=unconfined"]
    sysctls: [net.ipv4.ip_unprivileged_port_start=0]
