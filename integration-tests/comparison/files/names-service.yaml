# Services find each other by name, on any port and without `ports` or `expose`.
services:
  db: {image: probe, command: [serve db 5432, serve admin 8000], deploy: {placement: {constraints: [node.hostname == host2]}}}
  web: {image: probe, command: ["soon get db:5432", "get db:8000", "get DB:8000", "get db.:8000", "fails get db:81"], deploy: {placement: {constraints: [node.hostname == host3]}}}
