# Harmless keys get no message, and none of them changes the specification.
version: "3.8"
x-extension: {a: 1}
services:
  a:
    image: web
    expose: ["80"]
    attach: false
    develop: {watch: []}
    pull_policy: always
    x-mine: 1
