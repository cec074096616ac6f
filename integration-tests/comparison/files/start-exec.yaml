# `exec` works in a container that is not healthy yet, with the user and the directory of the service.
#
# flags: --detach
# after: soon inside app sh -c 'id -u; pwd; echo $A'
services:
  app:
    image: probe
    user: app
    working_dir: /tmp
    environment: {A: a}
    healthcheck: {test: "false", interval: 5s, start_period: 10m}
