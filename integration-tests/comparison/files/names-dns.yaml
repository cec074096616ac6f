# The test's name server at 10.99.0.254 knows `printer.office.test`.
services:
  db: {image: probe, command: [serve db]}
  web:
    image: probe
    dns: 10.99.0.254
    dns_search: office.test
    dns_opt: ["attempts:3"]
    command:
      - soon get db
      - addresses printer.office.test; addresses printer
      - grep ^search /etc/resolv.conf; grep -o attempts:3 /etc/resolv.conf
