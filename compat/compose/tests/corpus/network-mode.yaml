# Both ways to ask for the network of the host. A port is kept if it is the container's own; others have no effect there.
services:
  a: {image: web, network_mode: host, ports: ["80:80", "8081:81", "82"], container_name: web}
  b: {image: web, networks: [outside]}
  c: {image: web, network_mode: none, ports: ["80:80"]}
networks: {outside: {external: true, name: host}}
