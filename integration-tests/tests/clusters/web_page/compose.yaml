name: shop
x-program: &program
  image: programs
  init: true
  entrypoint: [python3, -c, "${PROGRAM}"]
services:
  web:
    <<: *program
    ports: [{published: 80, target: 8080, x-host: shop.test}]
    deploy:
      replicas: 2
      resources: {limits: {memory: 64M}, reservations: {memory: 32M, cpus: "0.1"}}
  worker:
    <<: *program
    deploy: {placement: {constraints: [node.hostname == host3]}}
  db:
    <<: *program
    environment: {BALLAST: 100, BIND: 127.0.0.1}
    volumes: ["data:/data"]
    deploy: {placement: {constraints: [node.hostname == host2]}}
volumes:
  data:
