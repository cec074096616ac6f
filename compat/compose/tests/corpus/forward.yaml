# x-forward chooses the kernel path for a port or a network. The default is not stored.
services:
  web:
    image: web
    networks: [fast, safe]
    ports:
      - {published: 80, target: 8080, x-forward: kernel}
      - {published: 81, target: 8081, x-forward: proxy}
networks:
  fast: {x-forward: kernel, internal: true}
  safe: {x-forward: proxy, driver_opts: {encrypted: ""}}
