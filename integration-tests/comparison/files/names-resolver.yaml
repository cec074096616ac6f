# Docker's resolver address knows the services.
services:
  db: {image: probe, command: [serve db], deploy: {placement: {constraints: [node.hostname == host2]}}}
  web:
    image: probe
    command:
      - soon get db
      - get $$(nslookup -type=a db. 127.0.0.11 | awk '/^Address/ && !/:53/ { print $$2 }')
    deploy: {placement: {constraints: [node.hostname == host3]}}
