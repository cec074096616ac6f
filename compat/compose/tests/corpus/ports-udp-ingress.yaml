# The long form of a UDP port on every node.
services:
  a: {image: web, ports: [{target: 53, published: 53, protocol: udp, mode: ingress}]}
