# $PWD is a directory of the user's machine. The same path, written out, is one of the hosts.
services:
  a: {image: web, volumes: ["$PWD/site/default.conf:/a.conf:ro", {type: bind, source: "${PWD}/data", target: /data}, "/project/site:/site"]}
