# `hostname` is a name for other containers, and its address has a name.
services:
  broker: {image: probe, hostname: kafka1, command: [hostname, cat /etc/hostname, serve broker, get kafka1], deploy: {placement: {constraints: [node.hostname == host2]}}}
  client: {image: probe, command: [soon get kafka1, resolves_back kafka1], deploy: {placement: {constraints: [node.hostname == host3]}}}
