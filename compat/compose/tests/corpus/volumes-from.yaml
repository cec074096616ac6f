# A service gets the mounts of others, and starts after them. Its own mounts win.
services:
  app: {image: app, volumes: [/code, "./uploads:/uploads", "data:/data"]}
  web: {image: web, volumes_from: ["app:ro"], volumes: ["/tmp:/data"]}
  backup: {image: backup, volumes_from: [web]}
volumes:
  data:
