# A server opens a port for one connection and tells its client, which connects at once.
x-server: &server
  image: probe
  environment: {OPEN: "nc -l -p 81 -e echo late </dev/null >/dev/null 2>&1 & until netstat -ltn | grep -q :81; do :; done; echo open"}
  command: ['nc -l -p 80 -e sh -c "$$OPEN" >/dev/null 2>&1 &']
  deploy: {placement: {constraints: [node.hostname == host2]}}
services:
  one: {<<: *server}
  two: {<<: *server, hostname: second}
  client:
    image: probe
    command:
      - soon nc one 80 && nc one 81
      - soon nc second 80 && nc second 81
      - fails nc one 82
    deploy: {placement: {constraints: [node.hostname == host3]}}
