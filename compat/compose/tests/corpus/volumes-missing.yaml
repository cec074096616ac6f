# Refused: a file that a service only reads, and that does not exist. Another service may create a missing directory.
services:
  a: {image: web, volumes: ["./nginx.cnf:/etc/nginx/nginx.conf:ro", "./shared:/shared:ro"]}
  b: {image: web, volumes: ["./shared:/shared"]}
