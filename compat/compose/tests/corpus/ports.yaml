# The short forms. Without a published port, the cluster chooses one. 22:22 is a text, not a number of base 60.
services:
  a:
    image: web
    ports: ["8080:80", 3000, 22:22, "0.0.0.0:8443:443", "9000-9002:8000-8002"]
    deploy: {replicas: 2}
