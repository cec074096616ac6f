# Each mistake in `x-tls` is an error.
services:
  a:
    image: web
    ports: [{target: 80, published: 443, x-tls: "https://shop.example.com"}]
  b:
    image: web
    ports: [{target: 80, published: 443, x-tls: {name: b.example.com, cert: missing}}]
  c:
    image: web
    ports: [{target: 80, published: 443, tls: c.example.com}]
