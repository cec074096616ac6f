name: shop

services:
  db:
    image: postgres:16
    volumes:
      - data:/var/lib/postgresql/data
    secrets: [password]
    deploy:
      # WARNING: node.hostname == host2 is added, because the tasks write to shop_data on that host.
      # To keep the old service on that host too, run `docker service update --constraint-add node.hostname==host2 shop_db`
      placement:
        constraints: [node.hostname == host2]

  web:
    image: nginx:1.27@sha256:1111111111111111111111111111111111111111111111111111111111111111
    environment:
      SLOT: "{{.Task.Slot}}"
      OS: "{{.Node.Platform.OS}}"
      HASH: "$$2y$$05$$abc"
      DEBUG: "no"
    ports: ["8080:80"]
    networks: [default, proxy]
    configs:
      - source: site
        target: /etc/nginx/conf.d/site.conf
    deploy:
      replicas: 3
      # WARNING: the labels of nodes are not imported: run `swarmlet node update --label-add tier=front host1`
      placement:
        constraints: [node.labels.tier == front, node.hostname != host2]
      update_config:
        order: start-first

networks:
  proxy:
    # WARNING: the services that stay in Docker Swarm are not in this network. Unless another stack
    # has it, run `swarmlet network create proxy`
    external: true

volumes:
  data:
    external: true
    name: shop_data

secrets:
  password:
    external: true
    name: shop_password

configs:
  site:
    content: |
      server {
          return 200 $$host;
      }

# Docker Swarm holds these ports until its services are removed: 8080. On the same hosts, publish different ports in the file
# if a deployment finds several copies of a volume, choose the one that Docker Swarm uses now:
#   swarmlet volume use shop_data host2
