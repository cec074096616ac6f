name: shop
include: [postgres-ha/compose.yaml]

services:
  writer:
    profiles: [writers]
    image: postgres-ha
    init: true
    command: python3 /writer.py
    configs: [writer.py]
    secrets: [db_password]
    environment:
      NODE: "{{.Node.Hostname}}"
      DATABASE_URL: 'postgres://app:{{secret "db_password" | urlquery}}@db/app'
    volumes: ["${JOURNALS}:/journals"]
    deploy: {mode: global}

  web:
    profiles: [web]
    image: postgres-ha
    init: true
    command: python3 /web.py
    configs: [web.py]
    secrets: [db_password]
    environment:
      DATABASE_URL: 'postgres://app:{{secret "db_password" | urlquery}}@db/app'
    ports: ["8000:8000"]
    deploy: {replicas: 3}

  site:
    extends: web
    profiles: !override [site]
    depends_on: [db]
    x-check-http: /health
    deploy: {replicas: 2, placement: {constraints: [node.hostname==host1]}}

configs:
  web.py: {file: ./web.py}
  writer.py: {file: ./writer.py}
