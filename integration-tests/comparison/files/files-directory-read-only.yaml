# A directory with `:ro` has its files, subdirectories and programs.
#
# before: mkdir -p site/sub site/empty && echo page >site/sub/index.html && echo hidden >site/.hidden
# before: printf '#!/bin/sh\necho ran\n' >site/run && chmod 755 site/run
services:
  app:
    image: probe
    volumes: ["./site:/site:ro"]
    command: [find /site | sort, cat /site/sub/index.html, /site/run, fails touch /site/new, fails touch /site/run]
