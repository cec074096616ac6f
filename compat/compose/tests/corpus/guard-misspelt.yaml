services:
  web:
    image: nginx
    ports: [{published: 80, target: 80, x-allowlist: 10.0.0.0/8, x-auth: staff}]
