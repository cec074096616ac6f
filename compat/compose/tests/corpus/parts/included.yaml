name: other
services:
  db: {image: db, volumes: ["../data:/data", "logs:/logs"]}
volumes:
  logs:
