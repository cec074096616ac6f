# One task on each node, restarted always.
services:
  a: {image: web, deploy: {mode: global}}
