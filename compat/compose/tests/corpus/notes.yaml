# Notes for the plan: a path of the hosts, Traefik's Docker provider, and a secret that the user cannot read.
services:
  proxy:
    image: traefik:3
    command: --providers.docker
    volumes: ["/var/run/docker.sock:/var/run/docker.sock", "/srv/certs:/certs"]
  swarm: {image: "traefik:3", command: --providers.swarm}
  app:
    image: app
    user: "1000"
    secrets: [{source: key, mode: 0400}, {source: key, target: own, uid: "1000", mode: 0400}]
  option: {image: "traefik:3", command: --providers.docker.exposedbydefault=false}
  unused: {image: "traefik:3", command: --providers.docker=false}
secrets:
  key: {external: true}
