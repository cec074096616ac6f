# A host name with the number of the task.
services:
  zk: {image: probe, hostname: "zk${SLOT}", command: [hostname, serve zk], deploy: {placement: {constraints: [node.hostname == host1]}}}
  client: {image: probe, command: [soon get zk1, resolves_back zk1], deploy: {placement: {constraints: [node.hostname == host2]}}}
