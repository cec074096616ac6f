# Mistakes in engine options have the place of their value, or that of the service if only an engine would find them.
services:
  values:
    image: web
    devices: [snd]
    dns: [resolver]
    extra_hosts: [one]
    gpus: 2
    security_opt: ["seccomp=files/missing.json"]
    shm_size: large
    ulimits: {nofile: many}
  capability: {image: web, cap_add: [NET_ADMN]}
  sysctl: {image: web, sysctls: {vm.max_map_count: 262144}}
  mode: {image: web, pid: "service:values"}
