# Each service is found by its name in each of its networks, and by its aliases. `default` is not created.
services:
  front: {image: web, networks: [outside]}
  app: {image: web, networks: [outside, inside]}
  db: {image: redis, networks: {inside: {aliases: [store, db], priority: 10}}}
networks:
  outside:
  inside: {internal: true, driver: overlay, attachable: true, driver_opts: {encrypted: "true"}}
