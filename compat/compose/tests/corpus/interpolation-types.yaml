# Numbers and flags may come from variables.
services:
  a:
    image: web
    tty: ${TTY:-false}
    deploy: {replicas: "${REPLICAS:-3}"}
