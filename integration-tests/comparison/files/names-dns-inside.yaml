# A service that names itself as a name server, as Pi-hole does, still finds other services.
services:
  db: {image: probe, command: [serve db]}
  web: {image: probe, dns: [127.0.0.1, 10.99.0.254], command: [soon get db, addresses printer.office.test]}
  api: {image: probe, dns: [127.0.0.11], command: [soon get db]}
