# Docker Swarm would open both ports to the world. The specification has no address yet, so only 8085 is in it.
services:
  a: {image: web, ports: ["127.0.0.1:8084:80", "[::1]:8086:80", "127.0.0.1::81", "8085:80", {target: 82, published: 82, host_ip: 127.0.0.1}]}
