# Each deployment builds these images. A service without `image` gets a name for it.
services:
  a: {build: .}
  b: {image: b, build: ./b, pull_policy: build}
  c: {build: "https://example.com/c.git#main:app"}
