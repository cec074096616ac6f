# Limits and reservations. The older keys of the service mean the same, and `deploy` wins.
services:
  a:
    image: web
    deploy:
      resources:
        limits: {cpus: "0.50", memory: 50M, pids: 100}
        reservations: {cpus: 0.25, memory: 20M}
  b: {image: web, cpus: 1.5, mem_limit: 1g, mem_reservation: 512m, pids_limit: -1}
  c: {image: web, mem_limit: 1g, deploy: {resources: {limits: {memory: 2g}}}}
