# A mark that would make no backup, or none that loads, is refused.
services:
  a: {image: web, volumes: ["name:/a", "alone:/b", "empty:/c", "list:/d"]}
volumes:
  name: {x-backup: postgresql}
  alone: {x-backup: {load: cat}}
  empty: {x-backup: {dump: ls, load: " "}}
  list: {x-backup: {dump: ls, load: [cat]}}
