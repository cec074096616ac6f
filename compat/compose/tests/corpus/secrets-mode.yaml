# 440 without a zero is a decimal number in YAML: Docker uses it as it is. The warning says so. 288 is what Docker writes itself.
services:
  a: {image: web, secrets: [{source: key, target: a, mode: 440}, {source: key, target: b, mode: 288}]}
secrets: {key: {file: ./files/key.txt}}
