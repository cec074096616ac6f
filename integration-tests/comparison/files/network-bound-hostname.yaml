# A server in two networks binds its host name.
#
# after: soon get 10.99.0.1:8101
services:
  web:
    image: probe
    command: ["serve web $$(addresses $$(hostname) | head -n 1):80"]
    networks: [front, back]
    ports: ["8101:80"]
  client: {image: probe, command: [soon get web], networks: [front, back]}
networks: {back: {}, front: {}}
