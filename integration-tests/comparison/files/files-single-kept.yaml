# With `:rw`, the changes of a single file are kept.
#
# before: echo first >users.json && chmod 600 users.json && chown 1000:1000 users.json
# after: inside app sh -c 'echo changed >>/users.json' && replace app && inside app cat /users.json
services:
  app: {image: probe, user: app, volumes: ["./users.json:/users.json:rw"], command: [stat -c %a /users.json, cat /users.json]}
