# `scale` is the number of replicas.
services:
  a: {image: web, scale: 3}
