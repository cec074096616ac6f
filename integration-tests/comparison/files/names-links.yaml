# A link gives a service another name.
services:
  db: {image: probe, command: [serve db]}
  web: {image: probe, command: [soon get database, get db], links: ["db:database"]}
