# !reset removes a key, !override replaces it as a whole.
services:
  a: {image: web, ports: ["80:80"], command: run, environment: {A: "1", B: "1"}}
  b: {image: web, ports: ["81:80"], environment: {A: "1"}}
