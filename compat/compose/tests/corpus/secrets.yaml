# The content is read from the file. Without a target, a secret is below /run/secrets. Unused ones are not read.
services:
  a:
    image: web
    secrets: [key, {source: key, target: other-name, mode: 0400, uid: "999"}, {source: shared, target: /etc/shared}]
secrets:
  key: {file: ./files/key.txt, labels: {owner: me}}
  shared: {external: true}
  unused: {file: ./missing.txt}
