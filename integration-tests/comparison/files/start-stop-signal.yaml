# A container is stopped with its signal, and has time to end.
#
# after: replace app && inside app cat /data/file
services:
  app:
    image: probe
    stop_signal: SIGUSR1
    stop_grace_period: 30s
    volumes: ["data:/data"]
    entrypoint: [sh, -c, 'trap "sleep 1; echo ended >/data/file; exit" USR1; probe & wait']
volumes: {data: {}}
