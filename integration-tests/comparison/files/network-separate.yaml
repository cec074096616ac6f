# Services without a common network do not reach each other, by name or by address.
services:
  db: {image: probe, command: [serve $$(hostname -i)], networks: [back]}
  api: {image: probe, command: [soon get db >/tmp/db, serve $$(cat /tmp/db)], networks: [back, front]}
  web: {image: probe, command: [soon get api >/tmp/db, fails addresses db, fails get $$(cat /tmp/db)], networks: [front]}
networks: {back: {}, front: {}}
