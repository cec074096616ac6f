# Refused: a file that does not exist, a secret without content, a variable without a value.
services:
  a: {image: web, secrets: [file, nothing, variable]}
secrets:
  file: {file: ./missing.txt}
  nothing: {}
  variable: {environment: UNSET}
