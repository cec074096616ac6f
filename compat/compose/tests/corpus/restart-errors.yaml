# Refused: policies that do not exist.
services:
  a: {image: web, restart: sometimes}
  b: {image: web, restart: on-failure:many}
  c: {image: web, deploy: {restart_policy: {condition: failure}}}
