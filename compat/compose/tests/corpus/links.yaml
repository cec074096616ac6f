# Services find each other without links. The name `database` is added to db.
services:
  web: {image: web, links: [db, "db:database"]}
  db: {image: db}
