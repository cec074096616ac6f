# Configs from a file and from the Compose file.
#
# before: echo from-file >app.conf && echo PORT=80 >.env
services:
  app:
    image: probe
    configs: [plain, {source: inline, target: /etc/app/inline.conf, mode: 0555}]
    command: [cat /plain /etc/app/inline.conf, stat -c '%u %a' /etc/app/inline.conf]
configs:
  plain: {file: ./app.conf}
  inline: {content: "port=${PORT} $$HOME\n"}
