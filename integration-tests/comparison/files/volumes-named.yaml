# A new volume gets the files and the owner of the image's directory, unless it has `nocopy`.
#
# after: inside app sh -c 'echo written >/seeded/new' && replace app && inside app cat /seeded/new
services:
  app: {image: probe, user: app, volumes: ["data:/seeded"], command: [cat /seeded/file, stat -c '%u %a' /seeded]}
  bare:
    image: probe
    volumes: [{type: volume, source: bare, target: /seeded, volume: {nocopy: true}}]
    command: [ls -A /seeded]
volumes: {data: {}, bare: {}}
