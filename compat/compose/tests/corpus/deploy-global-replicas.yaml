# Refused: a global service has no replicas.
services:
  a: {image: web, deploy: {mode: global, replicas: 2}}
