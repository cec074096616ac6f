# The first start takes longer than the health check allows. The container is not replaced.
services:
  app:
    image: probe
    command: [echo started, sleep 10 && touch /tmp/ready]
    healthcheck: {test: test -e /tmp/ready, interval: 1s, retries: 2}
