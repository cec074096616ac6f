# Only values have variables, not keys: in a list the name is part of the value.
services:
  list: {image: web, environment: ["$KEY=1"]}
  map: {image: web, environment: {$KEY: 1}}
