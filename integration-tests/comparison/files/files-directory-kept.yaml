# What a container writes into a directory is there for the next one.
#
# after: inside app sh -c 'echo written >/data/file' && replace app && inside app cat /data/file
services:
  app: {image: probe, volumes: ["./data:/data"], command: [ls -A /data]}
