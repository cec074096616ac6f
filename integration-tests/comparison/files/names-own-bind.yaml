# A server binds the name of its own service.
services:
  db: {image: probe, command: ["serve db $$(addresses db):80", get db], deploy: {placement: {constraints: [node.hostname == host2]}}}
  web: {image: probe, command: [soon get db], deploy: {placement: {constraints: [node.hostname == host3]}}}
