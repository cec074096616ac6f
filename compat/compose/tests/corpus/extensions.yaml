# Flags without a key of Compose have the key x-FLAG.
services:
  web:
    image: web
    ports:
      - {published: 80, target: 8080, x-proxy-protocol: v2, x-accept-proxy: 10.0.0.0/8}
    x-check-http: /up
    x-check-interval: 5s
    x-unhealthy-action: eject
    x-lb-policy: least-conn
    x-drain-timeout: 1m
    x-autoscale: 2..10
    x-autoscale-cpu: 70
    x-placement-strategy: binpack
    x-update-min-healthy-percent: 50
    x-rollback-progress-deadline: 2m
  job:
    image: job
    deploy: {mode: replicated-job, replicas: 10}
    x-max-concurrent: 2
