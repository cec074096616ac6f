# A subnet is part of the network. swarmlet chooses the addresses in it.
services:
  a: {image: web, networks: [back]}
networks:
  back: {ipam: {config: [{subnet: 10.5.0.0/24, gateway: 10.5.0.1}]}}
