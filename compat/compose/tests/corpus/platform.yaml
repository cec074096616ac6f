# Nodes of this platform only. The variant has no effect.
services:
  a: {image: web, platform: linux/amd64}
  b: {image: web, platform: linux/arm64/v8}
