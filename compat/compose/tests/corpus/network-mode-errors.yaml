# Only a service of the file can lend its network. The host's network excludes others.
services:
  a: {image: web, network_mode: "service:b"}
  b: {image: web, network_mode: "container:web"}
  c: {image: web, network_mode: back}
  d: {image: web, network_mode: host, networks: [back]}
networks: {back: }
