# The kernel path is refused for what it cannot carry, and where the file asks for encryption.
services:
  typo: {image: web, ports: [{published: 80, target: 80, x-forward: kernal}]}
  bare: {image: web, ports: [{published: 81, target: 80, forward: kernel}]}
  udp: {image: web, ports: [{published: 82, target: 80, protocol: udp, x-forward: kernel}]}
  host: {image: web, ports: [{published: 83, target: 80, mode: host, x-forward: kernel}]}
  loopback: {image: web, ports: [{published: 84, target: 80, host_ip: 127.0.0.1, x-forward: kernel}]}
  tls: {image: web, ports: [{published: 85, target: 80, x-tls: a.test, x-forward: kernel}]}
  route: {image: web, ports: [{published: 86, target: 80, x-path: /api, x-forward: kernel}]}
  sends: {image: web, ports: [{published: 87, target: 80, x-proxy-protocol: v2, x-forward: kernel}]}
  accepts: {image: web, ports: [{published: 88, target: 80, x-accept-proxy: 10.0.0.0/8, x-forward: kernel}]}
  short: {image: web, ports: ["89:80,forward=kernel", "90:80/tcp,path=/api"]}
  app: {image: web, networks: [secret, typo, one, two]}
networks:
  secret: {x-forward: kernel, driver_opts: {encrypted: ""}}
  typo: {x-forward: true}
  one: {name: same}
  two: {name: same, x-forward: kernel}
