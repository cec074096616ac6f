# Refused: conditions that no node can meet.
services:
  a:
    image: web
    deploy:
      placement:
        constraints: [node.zone == a, node.role == wroker]
        preferences: [{spread: zone}]
        constraint: []
