# A volume without a name gets one, because the engine would delete it with each replaced container. Each task has another one.
services:
  db: {image: db, volumes: [/var/lib/mysql, {type: volume, target: /backup}]}
  agent: {image: agent, volumes: [/state], deploy: {mode: global}}
