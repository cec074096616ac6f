# Configs from a file and from the Compose file. A script stays executable.
#
# before: echo from-file >app.conf && printf '#!/bin/sh\necho ran\n' >start && chmod 755 start && echo PORT=80 >.env
services:
  app:
    image: probe
    configs: [plain, start, {source: inline, target: /etc/app/inline.conf, mode: 0555}]
    command: [cat /plain /etc/app/inline.conf, stat -c '%u %a' /etc/app/inline.conf, /start]
configs:
  plain: {file: ./app.conf}
  start: {file: ./start}
  inline: {content: "port=${PORT} $$HOME\n"}
