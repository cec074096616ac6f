# The long form; `published` may be a text.
services:
  a:
    image: web
    ports:
      - {target: 80, published: "8080", protocol: tcp, mode: host}
      - {target: 443, published: 8443, name: https, app_protocol: http}
      - {target: 90}
