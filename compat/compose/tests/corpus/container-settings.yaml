# Settings with a single value. `stop_grace_period` may have several units; a numeric user stays text.
services:
  a:
    image: web
    hostname: "web-{{.Task.Slot}}"
    user: 1000:1000
    working_dir: /srv
    stop_signal: SIGINT
    stop_grace_period: 1m30s
