# A server announces its default host name, and the client connects to that name.
services:
  server: {image: probe, command: [serve found 81, serve $$(hostname)], deploy: {placement: {constraints: [node.hostname == host3]}}}
  client:
    image: probe
    command: [soon get server >/tmp/name, "soon get $$(cat /tmp/name):81", resolves_back $$(cat /tmp/name)]
    deploy: {placement: {constraints: [node.hostname == host1]}}
