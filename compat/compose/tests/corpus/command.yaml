# A text is split like in a shell; a list stays as it is. `entrypoint` replaces the image's entrypoint.
services:
  text: {image: web, command: "sh -c 'echo  $$HOME' --port 80"}
  list: {image: web, command: [sh, -c, "echo  $$HOME", 80]}
  entrypoint: {image: web, entrypoint: /start --fast, command: run}
  folded:
    image: web
    command: >
      --one
      --two="a b"
