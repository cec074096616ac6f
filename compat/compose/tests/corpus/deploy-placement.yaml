# Constraints, preferences, and a maximum for each node.
services:
  a:
    image: web
    deploy:
      replicas: 4
      placement:
        constraints: [node.role == worker, "node.labels.zone!=b"]
        preferences: [{spread: node.labels.zone}]
        max_replicas_per_node: 2
