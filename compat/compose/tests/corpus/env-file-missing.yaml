# Refused: the file does not exist.
services:
  a: {image: web, env_file: missing.env}
