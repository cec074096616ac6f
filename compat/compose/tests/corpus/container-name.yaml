# The name is a further host name, as in Compose. `web` is the name of a service already.
services:
  web: {image: web, container_name: shop-web}
  db: {image: db, container_name: database}
  cache: {image: cache, container_name: web}
