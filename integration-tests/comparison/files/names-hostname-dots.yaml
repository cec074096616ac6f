# A host name with a domain.
services:
  mail: {image: probe, hostname: mail.example.test, command: [hostname, hostname -f, hostname -s, serve mail], deploy: {placement: {constraints: [node.hostname == host1]}}}
  client: {image: probe, command: [soon get mail.example.test], deploy: {placement: {constraints: [node.hostname == host2]}}}
