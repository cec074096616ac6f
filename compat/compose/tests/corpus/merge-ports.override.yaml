services:
  a: {ports: ["80:80", {target: 53, published: 53, protocol: udp, mode: host}]}
