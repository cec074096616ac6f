# A directory that is too large for configs, with a link, a program, an empty directory and a volume in it.
#
# before: mkdir -p site/empty site/uploads site/bin && seq 400000 >site/numbers && ln -s ../numbers site/bin/link
# before: printf '#!/bin/sh\necho runs\n' >site/bin/run && chmod 755 site/bin/run
services:
  app:
    image: probe
    user: app
    scale: 3
    volumes: ["./site:/site:ro", "/site/uploads"]
    command:
      - find /site | sort
      - md5sum /site/numbers /site/bin/link; readlink /site/bin/link
      - stat -c %a /site /site/numbers /site/bin/run; /site/bin/run
      - fails touch /site/new
