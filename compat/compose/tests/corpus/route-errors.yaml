services:
  a:
    image: a
    ports: [{published: 80, target: 80, x-host: shop.test, x-path: /a}]
  same-route:
    image: b
    ports: [{published: 80, target: 80, x-host: [other.test, shop.test], x-path: /a/}]
  other-path:
    image: c
    ports: [{published: 80, target: 80, x-host: shop.test, x-path: /b}]
  layer-4:
    image: d
    ports: ["80:80"]
