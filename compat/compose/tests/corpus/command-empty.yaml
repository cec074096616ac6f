# An empty entrypoint removes that of the image. An empty command, like none, leaves the image's.
services:
  a: {image: web, command: []}
  b: {image: web, entrypoint: ""}
  c: {image: web, command: , entrypoint: []}
