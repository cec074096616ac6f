# A single file with `:ro` cannot be changed, and a script can be run.
#
# before: echo setting >app.conf && printf '#!/bin/sh\necho ran\n' >start && chmod 755 start && touch empty
services:
  app:
    image: probe
    volumes: ["./app.conf:/etc/app/app.conf:ro", "./start:/start:ro", "./empty:/empty:ro"]
    command: [cat /etc/app/app.conf, fails touch /etc/app/app.conf, touch /etc/app/other, /start, wc -c /empty]
