# Dots become dashes in the cluster. Containers use the name in the file.
services:
  a.b: {image: web, networks: [my.net]}
  c: {image: web, depends_on: [a.b], networks: [my.net]}
networks:
  my.net:
