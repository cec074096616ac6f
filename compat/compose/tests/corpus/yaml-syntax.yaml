# Refused: the position of the syntax error.
services:
  a:
    image: web
   ports: ["80:80"]
