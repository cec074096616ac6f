# Refused: a container outside the stack, an unknown service, and a cycle.
services:
  a: {image: web, volumes_from: ["container:other", nowhere]}
  b: {image: web, volumes_from: [c]}
  c: {image: web, volumes_from: [b]}
