# Refused: a service or a file that does not exist, and a cycle.
services:
  web: {image: web}
  a: {extends: wbe}
  b: {extends: {service: web, file: other.yaml}}
  c: {extends: c}
