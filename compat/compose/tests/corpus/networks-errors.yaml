# Refused: a network that nobody defines, a driver that does not exist here, and a misspelt key.
services:
  a: {image: web, networks: [missing, lan]}
networks:
  lan: {driver: macvlan, atachable: true}
