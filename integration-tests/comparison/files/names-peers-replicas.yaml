# Replicas become healthy only after each has reached all others.
services:
  peer:
    image: probe
    command:
      - serve peer
      - soon has_addresses 3 ${TASKS}peer
      - for peer in $$(addresses ${TASKS}peer); do soon get $$peer; done && touch /tmp/ready
    healthcheck: {test: test -e /tmp/ready, interval: 1s, retries: 60}
    deploy: {replicas: 3}
