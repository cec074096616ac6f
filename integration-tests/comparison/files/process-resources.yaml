# Limits under `deploy`.
services:
  app:
    image: probe
    deploy: {resources: {limits: {cpus: "0.75", memory: 48M, pids: 60}, reservations: {memory: 16M}}}
    command:
      - cgroup memory.max memory/memory.limit_in_bytes; cgroup cpu.max cpu/cpu.cfs_quota_us; cgroup pids.max pids/pids.max
      - cgroup memory.low memory/memory.soft_limit_in_bytes
