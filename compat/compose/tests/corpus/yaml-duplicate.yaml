# Refused: YAML allows each key once in a mapping.
services:
  a:
    image: one
    ports: ["80:80"]
    image: two
