# Ports are joined by address, both numbers and protocol: nothing is lost, and 80:80 exists once.
services:
  a: {image: web, ports: ["80:80", {target: 53, published: 53, protocol: tcp}]}
