# PostgreSQL listens on the name of its service, and is checked by that name.
#
# after: inside client psql -h db -U postgres -At -c 'SELECT 6 * 7'
services:
  db:
    image: programs
    user: postgres
    environment: {PGDATA: /var/lib/postgresql/data, LC_ALL: C}
    command:
      - sh
      - -c
      - initdb --no-sync && echo 'host all all samenet trust' >>$$PGDATA/pg_hba.conf && exec postgres -h db -k ''
    healthcheck: {test: [CMD, pg_isready, -h, db], interval: 1s, retries: 120}
    deploy: {placement: {constraints: [node.hostname == host2]}}
  client:
    image: programs
    init: true
    command: [sleep, "3600"]
    depends_on: {db: {condition: service_healthy}}
    deploy: {placement: {constraints: [node.hostname == host3]}}
