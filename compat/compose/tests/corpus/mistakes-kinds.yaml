# Refused: values of the wrong kind.
services:
  a: {image: [web], ports: "80:80", environment: 1, command: {run: 1}, deploy: [], volumes: {a: /a}}
  b: web
