# Updates and rollbacks, with all their keys.
services:
  a:
    image: web
    deploy:
      replicas: 6
      update_config:
        parallelism: 2
        delay: 10s
        monitor: 20s
        max_failure_ratio: 0.25
        failure_action: rollback
        order: start-first
      rollback_config: {parallelism: 0, failure_action: pause}
      endpoint_mode: dnsrr
