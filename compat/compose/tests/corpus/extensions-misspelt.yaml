# A key with x- that is close to a known one, or in the wrong place, gets a warning. Others belong to the user.
x-autoscale: &range 2..4
services:
  web:
    image: web
    ports:
      - {published: 443, target: 80, x-tsl: shop.example.com, x-dns: shop}
    x-drain-timout: 30s
    x-update_min_healthy_percent: 50
    x-team: shop
    deploy:
      x-autoscale: *range
    x-tls: shop.example.com
