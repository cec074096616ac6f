version: "3.8"
services:
  web:
    image: programs
    command: [busybox, httpd, -f, -p, "80", -h, /site]
    init: true
    environment: {GREETING: "costs $$5\nor \"more\""}
    ports: [{target: 80, published: 8080, mode: host}]
    secrets: [password]
    configs: [{source: order, target: /site/cgi-bin/order, mode: 0555}]
    deploy: {mode: global, endpoint_mode: dnsrr}
  db:
    image: programs
    environment: {PGDATA: /data/pg}
    command:
      - sh
      - -ec
      - |
        if [ ! -d $$PGDATA ]; then
            busybox chown postgres /data
            busybox su postgres -s /bin/sh -c "$$(command -v initdb) --no-sync --no-instructions --pwfile /run/secrets/password"
            echo 'host all all all scram-sha-256' >>$$PGDATA/pg_hba.conf
        fi
        exec busybox start-stop-daemon -S -c postgres -x "$$(command -v postgres)" -- -h '*' -k /tmp
    stop_signal: SIGINT
    secrets: [password]
    volumes: ["data:/data"]
    deploy:
      endpoint_mode: dnsrr
      placement: {constraints: [node.hostname != host1, node.hostname != host3]}
volumes:
  data:
secrets:
  password: {file: password}
configs:
  order: {file: order.sh}
