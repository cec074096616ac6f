# A server in two networks binds its host name. The engine writes the two addresses into /etc/hosts in any order.
#
# after: soon get 10.99.0.1:8101
# chance: host: soon get 10.99.0.1:8101 => web
# chance: client: soon get web => web
services:
  web:
    image: probe
    command: ["serve web $$(addresses $$(hostname) | head -n 1):80"]
    networks: [front, back]
    ports: ["8101:80"]
  client: {image: probe, command: [soon get web], networks: [front, back]}
networks: {back: {}, front: {}}
