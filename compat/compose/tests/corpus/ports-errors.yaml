# Refused, each with its reason.
services:
  a:
    image: web
    ports:
      - "80:eighty"
      - "70000:80"
      - "8000-8002:80-81"
      - "localhost:80:80"
      - "80:80/sctp"
      - {published: 80}
      - {target: 80, mode: hots}
      - "10000-20000:10000-20000"
