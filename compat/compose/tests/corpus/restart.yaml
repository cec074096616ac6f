# `restart: "no"` means no, with and without quotes. Docker Swarm would always restart.
services:
  quoted: {image: web, restart: "no"}
  plain: {image: web, restart: no}
  always: {image: web, restart: always}
  stopped: {image: web, restart: unless-stopped}
  failure: {image: web, restart: on-failure:3}
