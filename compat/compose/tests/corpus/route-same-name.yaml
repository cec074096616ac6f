services:
  web:
    image: nginx
    ports: [{published: 443, target: 80, x-tls: shop.example.com}]
  api:
    image: nginx
    ports: [{published: 443, target: 80, x-tls: shop.example.com}]
