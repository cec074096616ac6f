# The engine of one host knows only some of the containers.
#
# after: docker ps --quiet --filter name=files-traefik | wc -l
# differs: host: docker ps --quiet --filter name=files-traefik | wc -l => 1
# warning: Traefik's Docker provider sees only the containers of one host
# manual: Traefik with `--providers.docker`
services:
  proxy: {image: traefik, environment: {TRAEFIK_PROVIDERS_DOCKER: "true"}, deploy: {placement: {constraints: [node.hostname == host1]}}}
  web: {image: probe, deploy: {placement: {constraints: [node.hostname == host2]}}}
