# The permissions of a temporary file system may have the sticky bit. Without a zero, they are a decimal number in YAML.
services:
  a: {image: web, volumes: [{type: tmpfs, target: /a, tmpfs: {mode: 01777}}, {type: tmpfs, target: /b, tmpfs: {mode: 1023}}]}
