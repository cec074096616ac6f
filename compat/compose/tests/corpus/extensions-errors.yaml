# Each invalid x-FLAG is an error at its line.
services:
  values:
    image: web
    ports:
      - {target: 80, x-proxy-protocol: v3, x-accept-proxy: [10.0.0.0/33]}
    x-check-http: up
    x-check-interval: 5s
    x-drain-timeout: 30
    x-lb-policy: fastest
    x-autoscale: 5
    x-placement-strategy: random
  alone:
    image: web
    x-check-rise: 1
    x-autoscale-cpu: 70
    x-max-concurrent: 2
    drain_timeout: 30s
  both:
    image: web
    x-check-http: /up
    x-check-tcp:
