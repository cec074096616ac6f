# The source code of an application is too large.
services:
  a: {image: web, volumes: [".:/app"]}
