# Compose ignores `mode` for a secret from a file.
#
# before: echo from-file >password
# differs: app: test -r /run/secrets/password => failed:
# warning: may be unable to read secret
# manual: a secret or config whose `mode` excludes that user
services:
  app: {image: probe, user: "1000", secrets: [{source: password, mode: 0400}], command: [test -r /run/secrets/password]}
secrets: {password: {file: ./password}}
