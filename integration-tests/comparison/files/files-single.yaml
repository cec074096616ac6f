# A single file is writable, and has its mode. Its changes outlast the container.
#
# before: echo first >users.json && chmod 640 users.json
# after: inside app sh -c 'echo changed >>/users.json' && inside app cat /users.json
# after: replace app && inside app cat /users.json
services:
  app: {image: probe, volumes: ["./users.json:/users.json"], command: [stat -c %a /users.json, cat /users.json]}
