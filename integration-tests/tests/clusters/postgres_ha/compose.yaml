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

configs:
  writer.py: {file: ./writer.py}
