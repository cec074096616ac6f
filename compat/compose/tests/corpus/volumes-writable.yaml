# A service may write to `certs`, so a volume keeps what it writes, also for the service that only reads. `site` is only read.
services:
  writer: {image: web, volumes: ["./certs:/etc/certs"]}
  reader: {image: web, volumes: ["./certs:/certs:ro", "./site:/site:ro"]}
