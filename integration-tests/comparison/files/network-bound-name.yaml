# A server in two networks binds the name of its service. The order of the networks in the file has no effect.
#
# after: soon get 10.99.0.1:8107
services:
  web:
    image: probe
    command: ["serve web $$(addresses web | head -n 1):80"]
    networks: [front, back]
    ports: ["8107:80"]
    deploy: {placement: {constraints: [node.hostname == host2]}}
  client:
    image: probe
    command: [soon get web]
    networks: [front, back]
    deploy: {placement: {constraints: [node.hostname == host3]}}
networks: {back: {}, front: {}}
