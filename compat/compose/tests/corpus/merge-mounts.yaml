# A mount, a secret or a config of the second file replaces the one with the same target.
services:
  a: {image: web, volumes: ["one:/data", "one:/one"], secrets: [key]}
volumes: {one: , two: }
secrets: {key: {file: files/key.txt}}
