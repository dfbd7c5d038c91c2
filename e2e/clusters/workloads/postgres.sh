#!/bin/sh
# Starts PostgreSQL with TLS on an empty database.
set -eu
PATH=/usr/lib/postgresql/17/bin:$PATH
initdb --pgdata /data/db --no-sync --locale C --encoding UTF8 --username isthmus --pwfile /config/password
echo 'hostssl all all all scram-sha-256' >/data/db/pg_hba.conf
exec postgres -D /data/db -k /data -h '*' -c ssl=on -c ssl_cert_file=/config/tls.crt -c ssl_key_file=/config/tls.key -c jit=off
