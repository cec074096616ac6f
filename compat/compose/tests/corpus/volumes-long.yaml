# The long form, with options of both kinds.
services:
  a:
    image: web
    volumes:
      - {type: volume, source: data, target: /data, read_only: true, volume: {nocopy: true}}
      - {type: bind, source: /srv, target: /srv, bind: {create_host_path: true}}
      - {type: volume, target: /anonymous}
volumes: {data: }
