# An internal network connects its services, and has no way out.
services:
  db: {image: probe, command: [serve db], deploy: {placement: {constraints: [node.hostname == host1]}}}
  web: {image: probe, command: [soon get db, fails ping -c 1 -W 1 10.99.0.254], deploy: {placement: {constraints: [node.hostname == host2]}}}
networks: {default: {internal: true}}
