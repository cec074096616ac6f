# A read-only root with a temporary directory, a secret and a file.
#
# before: echo secret >password && echo setting >app.conf
services:
  app:
    image: probe
    read_only: true
    tmpfs: /run
    secrets: [password]
    volumes: ["./app.conf:/etc/app.conf"]
    command: [fails touch /new, touch /run/new, cat /run/secrets/password /etc/app.conf]
secrets: {password: {file: ./password}}
