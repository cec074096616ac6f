# The health check uses the name of its own service.
services:
  db:
    image: probe
    command: [serve db]
    healthcheck: {test: "wget -q -O - http://db/", interval: 1s, retries: 60}
  web: {image: probe, command: [get db], depends_on: {db: {condition: service_healthy}}}
