#!/bin/sh
# Stores the number in the query. It fails unless the variable has arrived unchanged.
PGPASSWORD=$(busybox cat /run/secrets/password)
export PGPASSWORD PGCONNECT_TIMEOUT=2
sql="create table if not exists orders (number int); insert into orders values (${QUERY_STRING:-0})"
if [ "$GREETING" = "$(printf 'costs \0445\nor "more"')" ] && psql -h db -U postgres -qc "$sql" >&2; then
    printf 'Content-Type: text/plain\r\n\r\nsaved\n'
else
    printf 'HTTP/1.0 503 Service Unavailable\r\n\r\n'
fi
