# Secrets from a file and from a variable.
#
# before: echo from-file >password && echo TOKEN=from-variable >.env
services:
  app:
    image: probe
    secrets:
      - password
      - {source: password, target: /etc/app/key}
      - {source: token, target: renamed, uid: "1000", gid: "50", mode: 0440}
    command:
      - ls /run/secrets; cat /run/secrets/password /etc/app/key /run/secrets/renamed
      - stat -c '%u %g %a' /run/secrets/renamed
      - fails touch /run/secrets/password
secrets: {password: {file: ./password}, token: {environment: TOKEN}}
