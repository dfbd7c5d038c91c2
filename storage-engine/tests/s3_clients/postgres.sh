#!/usr/bin/env bash
# Backups of a PostgreSQL with barman-cloud and pgBackRest: taken, listed, restored, compared. Called by `tests/s3_clients.rs`
# with ENDPOINT (https), CA (its certificate), ACCESS_KEY and SECRET_KEY.
set -euo pipefail
bin=$(ls -d /usr/lib/postgresql/*/bin 2>/dev/null | tail -1)
[ -n "$bin" ] || { echo "FAILED: PostgreSQL is not installed"; exit 1; }
if [ "$(id -u)" = 0 ]; then
  # PostgreSQL refuses to run as root.
  chmod a+rx "$(dirname "$CA")"; chmod a+r "$CA"
  exec runuser -u postgres -- env HOME=/tmp ENDPOINT="$ENDPOINT" CA="$CA" ACCESS_KEY="$ACCESS_KEY" SECRET_KEY="$SECRET_KEY" "$0"
fi
# pgBackRest wants its name in the archive command.
work=$(mktemp -d -t pgbackrest.XXXXXX); cd "$work"
# For barman, also where the server runs it.
export AWS_ACCESS_KEY_ID=$ACCESS_KEY AWS_SECRET_ACCESS_KEY=$SECRET_KEY AWS_CA_BUNDLE=$CA AWS_DEFAULT_REGION=us-east-1
server() { "$bin/pg_ctl" -D "$1" -s -w -l "$work/log" -o "-k $work -h ''" "${@:2}"; }
# shellcheck disable=SC2154 # the loop assigns d
trap 'for d in back data; do server "$work/$d" stop -m immediate 2>/dev/null || true; done; rm -rf "$work"' EXIT
sql() { "$bin/psql" -h "$work" -U postgres -qAt -c "$1" postgres; }

"$bin/initdb" -D data -U postgres --auth=trust --no-sync >/dev/null
printf '%s\n' "archive_mode = on" "archive_command = '$work/archive %p'" "restore_command = '$work/fetch %f %p'" \
  "checkpoint_timeout = 30s" >> data/postgresql.conf
printf '#!/bin/sh\ntrue\n' > archive; cp archive fetch; chmod +x archive fetch
server data start
sql "CREATE TABLE t AS SELECT n, md5(n::text) FROM generate_series(1, 50000) n"

# The restored server has what was written after the backup too: that came by the log.
restored() {
  server data stop
  touch back/recovery.signal; server back start
  # The caller limits the time of the whole script.
  while [ "$(sql 'SELECT pg_is_in_recovery()')" = t ]; do sleep 0.5; done
  [ "$(sql 'SELECT count(*) FROM t')" = "$1" ] || { echo "FAILED: $(sql 'SELECT count(*) FROM t') rows of $1"; exit 1; }
  server back stop -m immediate; rm -rf back; server data start
}

with_barman() {
  local to=(--endpoint-url "$ENDPOINT") at=(s3://by-barman/pg here)
  printf '#!/bin/sh\nexec barman-cloud-wal-archive %s "$1"\n' "${to[*]} -z ${at[*]}" > archive
  printf '#!/bin/sh\nexec barman-cloud-wal-restore %s "$1" "$2"\n' "${to[*]} ${at[*]}" > fetch
  barman-cloud-backup "${to[@]}" --immediate-checkpoint -z -h "$work" -U postgres "${at[@]}"
  sql "INSERT INTO t SELECT n, 'later' FROM generate_series(1, 1000) n; SELECT pg_switch_wal()" >/dev/null
  barman-cloud-backup-list "${to[@]}" "${at[@]}"
  barman-cloud-restore "${to[@]}" "${at[@]}" "$(barman-cloud-backup-list --format json "${to[@]}" "${at[@]}" |
    sed 's/.*"backup_id": "\([^"]*\)".*/\1/')" "$work/back"
  restored 51000
}

with_pgbackrest() {
  # It finds no address in a certificate, only names.
  cat > pgbackrest.conf <<CONF
[global]
repo1-type=s3
repo1-path=/pg
repo1-s3-bucket=by-pgbackrest
repo1-s3-endpoint=localhost
repo1-storage-port=${ENDPOINT##*:}
repo1-storage-ca-file=$CA
repo1-s3-region=us-east-1
repo1-s3-uri-style=path
repo1-s3-key=$ACCESS_KEY
repo1-s3-key-secret=$SECRET_KEY
repo1-retention-full=1
start-fast=y
log-level-file=off
lock-path=$work/lock
spool-path=$work/spool
[here]
pg1-path=$work/data
pg1-socket-path=$work
pg1-user=postgres
CONF
  local run=(pgbackrest "--config=$work/pgbackrest.conf" --stanza=here)
  printf '#!/bin/sh\nexec %s archive-push "$1"\n' "${run[*]}" > archive
  printf '#!/bin/sh\nexec %s archive-get "$1" "$2"\n' "${run[*]}" > fetch
  curl -fsS --cacert "$CA" --aws-sigv4 aws:amz:us-east-1:s3 --user "$ACCESS_KEY:$SECRET_KEY" -X PUT \
    -H "x-amz-content-sha256: $(printf "" | sha256sum | cut -d" " -f1)" "$ENDPOINT/by-pgbackrest"
  "${run[@]}" stanza-create; "${run[@]}" check; "${run[@]}" --type=full backup
  "${run[@]}" --type=incr backup
  sql "INSERT INTO t SELECT n, 'later' FROM generate_series(1, 1000) n; SELECT pg_switch_wal()" >/dev/null
  "${run[@]}" info
  mkdir -m 700 back; "${run[@]}" "--pg1-path=$work/back" restore
  restored 52000
  "${run[@]}" --type=full backup # the first one expires: many deletes at once
}

for tool in ${TOOL:-barman pgbackrest}; do
  command -v "$(echo $tool | sed s/barman/barman-cloud-backup/)" >/dev/null || { echo "FAILED: $tool: it is not installed"; exit 1; }
  # Not behind `||`, where the shell would go on after an error.
  set +e; (set -e; trap - EXIT; "with_$tool") > "$work/said" 2>&1; code=$?; set -e
  [ $code = 0 ] || { cat "$work/said"; tail -20 "$work/log"; echo "FAILED: $tool"; exit 1; }
  echo "ok: $tool"
done
