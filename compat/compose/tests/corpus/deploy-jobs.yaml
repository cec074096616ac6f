# Jobs run to completion, so they are restarted on failure only.
services:
  a: {image: web, deploy: {mode: replicated-job, replicas: 3}}
  b: {image: web, deploy: {mode: global-job}}
