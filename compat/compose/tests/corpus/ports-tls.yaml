# `x-tls` has a name, a list of names, or a mapping. Services with different names share a port.
services:
  a:
    image: web
    ports:
      - {target: 8080, published: 443, x-tls: Shop.example.com}
      - {target: 8081, published: 443, x-tls: [admin.example.com, staff.example.com]}
  b:
    image: broker
    ports:
      - {target: 1883, published: 443, x-tls: {names: "*.example.net", cert: own, raw: true}}
secrets:
  own: {external: true}
