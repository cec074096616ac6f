# Limits of the process and of the container.
services:
  app:
    image: probe
    ulimits: {nofile: {soft: 500, hard: 900}, core: 0}
    mem_limit: 64m
    cpus: 0.5
    pids_limit: 50
    oom_score_adj: 300
    command:
      - ulimit -Sn; ulimit -Hn; ulimit -Hc; cat /proc/self/oom_score_adj
      - cgroup memory.max memory/memory.limit_in_bytes; cgroup cpu.max cpu/cpu.cfs_quota_us; cgroup pids.max pids/pids.max
      - cgroup memory.swap.max memory/memory.memsw.limit_in_bytes || true
