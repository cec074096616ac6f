# Numbers stay as written. Docker would make 1.1, 8 and 1000 of the first three, so each of them has a warning.
services:
  a:
    image: web
    environment: {VERSION: 1.10, MASK: 010, BIG: 1e3, QUOTED: "1.10", PLAIN: 1.5, NUMBER: 80, DATE: 2024-01-02, IP: 10.0.0.1}
