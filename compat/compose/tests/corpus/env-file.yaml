# Later files win, and `environment` wins over all. Files may use variables.
services:
  a:
    image: web
    env_file: [files/one.env, {path: ./files/two.env}, {path: missing.env, required: false}]
    environment: {C: service}
  b: {image: web, env_file: files/one.env}
