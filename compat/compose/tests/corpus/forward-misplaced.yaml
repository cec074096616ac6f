# An x-forward without effect gets a warning.
services:
  web:
    image: web
    networks:
      shared: {x-forward: kernel}
networks:
  shared: {external: true, x-forward: proxy, driver_opts: {encrypted: ""}}
