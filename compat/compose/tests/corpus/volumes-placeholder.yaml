# A file that only keeps an empty directory in a repository is no data: a volume keeps what the service writes.
services:
  a: {image: web, volumes: ["./site-data:/data"]}
