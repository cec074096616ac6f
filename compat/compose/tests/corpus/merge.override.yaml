services:
  a:
    image: web:2
    command: [three]
    environment: {B: "2", C: "2"}
    labels: [two=2]
    dns: [10.0.0.2]
    networks: {back: {aliases: [store]}}
    healthcheck: {test: [CMD, two]}
    depends_on: {b: {condition: service_healthy}}
  c: {image: c}
networks: {back: }
