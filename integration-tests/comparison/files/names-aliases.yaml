# An alias counts only in its network.
services:
  db: {image: probe, command: [serve db], networks: {back: {aliases: [database, db.internal]}, front: {aliases: [store]}}}
  web: {image: probe, command: [soon get database, get db.internal, fails addresses store], networks: [back]}
networks: {back: {}, front: {}}
