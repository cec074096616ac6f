# External networks and those with a name are used under that name; only the latter are created.
services:
  a: {image: web, networks: [proxy, old, named]}
networks:
  proxy: {external: true}
  old: {external: {name: old-proxy}}
  named: {name: shared}
