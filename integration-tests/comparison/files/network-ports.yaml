# Published ports in short and long form, as a range, and on loopback.
#
# after: for port in 8102 8103 8104 8105; do soon get 10.99.0.1:$port; done
# after: soon get 127.0.0.1:8106 && fails get 10.99.0.1:8106
services:
  web:
    image: probe
    command: [serve a 80, serve b 81, serve c 82]
    ports: ["8102:80", {published: 8103, target: 81}, "8104-8105:81-82", "127.0.0.1:8106:82"]
