# A fixed address that nothing uses is a note.
services:
  a: {image: web, networks: {back: {ipv4_address: 10.5.0.9}}, environment: [OTHER=10.5.0.90]}
networks:
  back: {ipam: {config: [{subnet: 10.5.0.0/24, gateway: 10.5.0.1}]}}
