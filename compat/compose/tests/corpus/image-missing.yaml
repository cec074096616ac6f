# Refused: no image, and an image's name that no registry accepts.
services:
  a: {command: run}
  b: {image: Web}
