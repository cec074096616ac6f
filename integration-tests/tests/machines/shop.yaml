# Each page of `web` on machine1 comes by name from `api` on machine2, which has it from a secret.
services:
  web:
    image: busybox
    command: [nc, -ll, -p, "8080", -e, /busybox, sh, /page]
    configs: [page]
    ports:
      - 8080:8080
      - {published: 443, target: 8080, x-tls: {names: shop.example.com, cert: certificate}}
    deploy:
      placement: {constraints: [node.hostname == machine1]}
  api:
    image: busybox
    # Port 7000 echoes, for connections that last.
    command: [sh, -c, "nc -ll -p 7000 -e /busybox cat & exec httpd -f -p 8080 -h /run/secrets"]
    secrets: [greeting]
    ports: ["7000:7000"]
    deploy:
      placement: {constraints: [node.hostname == machine2]}
  # It has no health check, and listens much later than even an emulated machine replaces a task.
  slow:
    image: busybox
    command: [sh, -c, "hostname >/index.html; sleep $$DELAY; exec httpd -f -p 8080 -h /"]
    environment: {DELAY: "0"}
    ports: ["8081:8080"]
    deploy:
      placement: {constraints: [node.hostname == machine2]}
      update_config: {order: start-first}
  # An upgrade must not repeat the step, start the job or replace the sidecar.
  worker:
    image: busybox
    command: [sleep, "86400"]
    pre_start: [{command: ["true"]}]
  helper:
    image: busybox
    command: [sleep, "86400"]
    network_mode: service:worker
jobs:
  report:
    image: busybox
    command: ["true"]
    triggers: {schedule: ["0 3 29 2 *"]}
configs:
  page:
    content: |
      while read -r line && [ $${#line} -gt 1 ]; do :; done
      [ -n "$$line" ] || exit
      status='200 OK'
      page=$$(wget -q -O - http://api:8080/greeting 2>&1) || status='502 Bad Gateway'
      printf 'HTTP/1.1 %s\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s' "$$status" $${#page} "$$page"
secrets:
  greeting: {file: greeting}
  certificate: {file: certificate-and-key.pem}
