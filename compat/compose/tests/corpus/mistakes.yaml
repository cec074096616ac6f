# All mistakes at once, each with its line: a misspelt key, a port that is no port, a secret that nobody defines.
services:
  a: {image: web, enviroment: {A: 1}}
  b: {image: web, ports: ["80:eighty"]}
  c:
    image: web
    secrets: [missing]
    tty: perhaps
    nonsense: 1
