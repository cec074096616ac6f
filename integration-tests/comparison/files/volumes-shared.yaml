# Services share a volume, by its name and by `volumes_from`.
services:
  writer: {image: probe, volumes: ["data:/data"], command: [echo shared >/data/file]}
  reader: {image: probe, volumes: ["data:/in:ro"], command: [soon grep shared /in/file, fails touch /in/new]}
  borrower: {image: probe, volumes_from: [writer], command: [soon grep shared /data/file]}
volumes: {data: {}}
