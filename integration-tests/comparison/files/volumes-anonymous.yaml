# A volume without a name survives the container.
#
# after: inside app sh -c 'echo written >/seeded/new' && replace app && inside app cat /seeded/new
services:
  app: {image: probe, volumes: [/seeded], command: [cat /seeded/file]}
