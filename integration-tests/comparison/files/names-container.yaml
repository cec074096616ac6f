# The name of a container is a host name.
services:
  db: {image: probe, container_name: shop_database, command: [serve db]}
  web: {image: probe, command: [soon get shop_database, get db]}
