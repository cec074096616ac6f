# Another stack has a `db` in a shared network. Compose asks the networks in the order of their names.
#
# before: network proxy && mkdir other
# before: echo 'services: {db: {image: probe, command: [serve foreign], networks: {proxy: {aliases: [other]}}}}' >other/compose.yaml
# before: echo 'networks: {proxy: {external: true}}' >>other/compose.yaml && cd other && up
# after: (cd other && down) >/dev/null 2>&1
services:
  db: {image: probe, command: [serve own], networks: {default: {aliases: [own]}}}
  web: {image: probe, command: [soon get other, soon get own, get db, get db, get db], networks: [proxy, default]}
networks: {proxy: {external: true}}
