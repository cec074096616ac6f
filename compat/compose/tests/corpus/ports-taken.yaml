# Refused by the rules for all specifications: swarmlet uses this port itself.
services:
  a: {image: web, ports: ["2377:80"]}
