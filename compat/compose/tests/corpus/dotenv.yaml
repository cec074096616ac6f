# PORT comes from .env. The caller's environment wins over it for OUTSIDE.
services:
  a: {image: "web:${TAG}", ports: ["${PORT}:80"], environment: {OUTSIDE: , TAG: }}
