# Errors name the key's line, the variable that is missing, and the name that was probably meant.
services:
  database:
    image: postgres:${TAG}
    ports: ["8080:80"]
  web:
    image: web
    ports: ["8080:8000"]
    depends_on: [databse]
    secrets: [pasword]
    configs: [ngnix]
  worker:
    image: worker
    user: app
    working_dir: app
  small:
    image: worker
    mem_limit: 1k
  quoted: {image: web, command: "sh -c 'a"}
  a.b: {image: web}
  a-b: {image: web}
secrets:
  password: {external: true}
configs:
  nginx: {external: true}
