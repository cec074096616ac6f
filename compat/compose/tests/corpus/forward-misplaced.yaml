# An x-forward without effect gets a warning.
services:
  web:
    image: web
    x-forward: kernel
    networks:
      shared: {x-forward: kernel}
      typo:
    ports:
      - {published: 80, target: 8080, x-foward: kernel}
networks:
  shared: {external: true, x-forward: proxy, driver_opts: {encrypted: ""}}
  typo: {x-foward: kernel}
