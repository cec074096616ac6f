# External volumes and those with a name are used under that name.
services:
  a: {image: web, volumes: ["outside:/a", "named:/b"]}
volumes: {outside: {external: true}, named: {name: shared}}
