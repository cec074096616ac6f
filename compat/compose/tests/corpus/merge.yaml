# The second file wins for single values, adds to lists and maps, and replaces commands. Variables exist in both forms.
services:
  a:
    image: web:1
    command: [one, two]
    environment: [A=1, B=1]
    labels: {one: "1"}
    dns: 10.0.0.1
    networks: [front]
    healthcheck: {test: [CMD, one], interval: 10s}
    depends_on: [b]
  b: {image: b}
networks: {front: }
