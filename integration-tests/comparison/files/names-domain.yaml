# `domainname` completes the host name.
services:
  mail: {image: probe, hostname: mail, domainname: example.test, command: [hostname, hostname -f, serve mail]}
  client: {image: probe, command: [soon get mail, soon get names-domain-mail-1]}
