# Like TCP, UDP is published on every node, unless `mode` says otherwise.
services:
  a: {image: web, ports: ["53:53/udp", "53:53"]}
  b: {image: web, ports: [{target: 54, published: 54, protocol: udp, mode: host}]}
