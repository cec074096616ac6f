# Replicas become healthy only after each has reached all others.
services:
  peer:
    image: probe
    environment: {PEERS: "${TASKS}peer"}
    command:
      - serve peer
      - soon has_addresses 3 $$PEERS
      - soon has_addresses 3 peer
      - for peer in $$(addresses $$PEERS); do soon get $$peer; done && touch /tmp/ready
    healthcheck: {test: test -e /tmp/ready, interval: 1s, retries: 60}
    deploy: {replicas: 3}
