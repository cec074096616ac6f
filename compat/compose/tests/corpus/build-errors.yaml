# Mistakes in sections that each deployment uses.
services:
  a: {image: a, pull_policy: build}
  b: {build: {dockerfile: D, dockerfile_inline: FROM scratch}}
  c: {build: {contxt: ., platforms: [arm64]}}
  d: {build: {secrets: [missing, outer], additional_contexts: {x: "service:a"}}}
secrets:
  outer: {external: true}
