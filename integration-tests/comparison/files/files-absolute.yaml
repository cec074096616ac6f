# An absolute path is one of the host.
#
# before: echo there >$OUTSIDE/file
# after: cat $OUTSIDE/new
services:
  app:
    image: probe
    volumes:
      - ${OUTSIDE}:/host
      - {type: bind, source: "${OUTSIDE}/created", target: /created, bind: {create_host_path: true}}
    command: [cat /host/file, echo written >/host/new, ls -A /created]
