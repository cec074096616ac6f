# The image is used, unless `--build` is given. Only then do mistakes in `build` count.
services:
  a: {image: registry.example/a:1, build: .}
  b: {build: {context: ./b, colour: red}, image: registry.example/b:1}
