# `extends` and `include` read other files, whose paths are relative to their own directory.
include: [parts/included.yaml]
services:
  a: {extends: {service: base, file: parts/base.yaml}, environment: {B: own}}
  b: {extends: a, volumes: !reset []}
