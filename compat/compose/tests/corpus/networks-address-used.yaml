# Refused: a fixed address to which another service connects.
services:
  db: {image: db, networks: {default: {ipv4_address: 10.5.0.9}}}
  web: {image: web, environment: [URL=postgres://10.5.0.9:5432]}
