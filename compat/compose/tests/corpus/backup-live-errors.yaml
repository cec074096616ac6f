# A live backup of a database is refused, whichever service has the mark.
services:
  db: {image: postgres, volumes: ["data:/var/lib/postgresql/data"]}
  cache: {image: redis, volumes: ["cache:/data"]}
  tool: {image: web, volumes: [{type: volume, source: cache, target: /files, read_only: true, x-backup: live}]}
volumes:
  data: {x-backup: live}
  cache:
