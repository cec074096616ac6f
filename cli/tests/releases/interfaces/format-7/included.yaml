# What every-key.yaml includes and extends.
services:
  base: {image: base, labels: {from: base}}
