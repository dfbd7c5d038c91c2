#!/usr/bin/env bash
# What people do with their S3 clients every day, each client with as few settings as it takes. Called by
# `tests/s3_clients.rs` with ENDPOINT (plain HTTP), ACCESS_KEY and SECRET_KEY; runs as well by hand, for one client with
# its name.
set -euo pipefail
work=$(mktemp -d); trap 'rm -rf "$work"' EXIT
unset AWS_REGION AWS_DEFAULT_REGION AWS_PROFILE
export HOME=$work AWS_ACCESS_KEY_ID=$ACCESS_KEY AWS_SECRET_ACCESS_KEY=$SECRET_KEY AWS_ENDPOINT_URL=$ENDPOINT AWS_PAGER=
mkdir "$work/files"; seq 2000 > "$work/files/a b+ü.txt"; head -c 9000000 /dev/urandom > "$work/files/large"

fail() { echo "FAILED: $*"; exit 1; }
is_open() { curl -fsS -o "$work/got" "$1" && cmp -s "$work/got" "$2"; }

with_aws() {
  aws s3 mb s3://by-aws
  aws s3 sync "$work/files" s3://by-aws/files
  aws s3 sync s3://by-aws/files "$work/back"; diff -r "$work/files" "$work/back"
  is_open "$(aws s3 presign s3://by-aws/files/large)" "$work/files/large" || fail "a presigned address"
  aws s3 cp "$work/files/large" s3://by-aws/large --acl public-read && fail "public-read without a policy"
  aws s3 rb s3://by-aws --force
}

with_mc() {
  mc alias set here "$ENDPOINT" "$ACCESS_KEY" "$SECRET_KEY"
  mc mb here/by-mc; mc mirror "$work/files" here/by-mc/open; mc diff "$work/files" here/by-mc/open
  is_open "$ENDPOINT/by-mc/open/large" "$work/files/large" && fail "a bucket is open to strangers"
  mc anonymous set download here/by-mc/open
  is_open "$ENDPOINT/by-mc/open/large" "$work/files/large" || fail "anonymous set download"
  is_open "$(mc share download here/by-mc/open/large --json | sed -n 's/.*"share":"\([^"]*\)".*/\1/p' | sed 's/\\u0026/\&/g')" \
    "$work/files/large" || fail "share download"
  mc event add here/by-mc arn:minio:sqs::pipeline:webhook --event put,delete --suffix .csv
  mc event list here/by-mc | grep -q "arn:minio:sqs::pipeline:webhook.*csv" || fail "event list"
  mc event remove here/by-mc arn:minio:sqs::pipeline:webhook --event put,delete --suffix .csv
  mc watch --json here/by-mc > "$work/watched" & local watch=$!
  # It does not say when it begins to listen.
  for _ in $(seq 300); do
    mc cp "$work/files/a b+ü.txt" "here/by-mc/in/a b+ü.txt"
    grep -q '"type":"s3:ObjectCreated:Put"' "$work/watched" && break
    sleep 0.1
  done
  kill "$watch"
  grep -q 'in/a b+ü.txt' "$work/watched" || { cat "$work/watched"; fail "watch"; }
  mirror_with_mc
  mc rb --force here/by-mc
}

# Each key reaches `mc mirror --watch`, and `mc watch` of the whole store, unchanged.
mirror_with_mc() {
  local keys=('a b.csv' 'dt=1.csv' 'ü.txt' 'a%2Fb' 'a+b/c' 'd/e+%2F%') key
  mc mb here/by-mc-source; mkdir "$work/mirror"
  mc mirror --watch here/by-mc-source "$work/mirror" & watchers=($!)
  mc watch --json here > "$work/watched-store" & watchers+=($!)
  trap 'kill "${watchers[@]}"; rm -rf "$work"' EXIT
  # The first listing of the mirror may copy one probe, but only an event can bring a later one.
  for key in first-probe second-probe; do
    for _ in $(seq 300); do
      echo probe | mc pipe "here/by-mc-source/$key"
      [ -e "$work/mirror/$key" ] && grep -q "$key" "$work/watched-store" && break
      sleep 0.1
    done
  done
  for key in "${keys[@]}"; do echo "$key" > "$work/object"; mc cp "$work/object" "here/by-mc-source/$key"; done
  for key in "${keys[@]}"; do
    for _ in $(seq 300); do
      grep -qsxF "$key" "$work/mirror/$key" && grep -qF "by-mc-source/$key\"" "$work/watched-store" && continue 2
      sleep 0.1
    done
    ls -R "$work/mirror"; cat "$work/watched-store"; fail "mirror --watch or watch missed $key"
  done
  kill "${watchers[@]}"; trap 'rm -rf "$work"' EXIT
  mc rb --force here/by-mc-source
}

with_rclone() {
  export RCLONE_CONFIG_HERE_TYPE=s3 RCLONE_CONFIG_HERE_PROVIDER=Other RCLONE_CONFIG_HERE_ENV_AUTH=true
  export RCLONE_CONFIG_HERE_ENDPOINT=$ENDPOINT
  rclone sync "$work/files" here:by-rclone/files; rclone check "$work/files" here:by-rclone/files; rclone purge here:by-rclone
}

with_restic() {
  export RESTIC_REPOSITORY=s3:$ENDPOINT/by-restic RESTIC_PASSWORD=for-a-test
  restic init; restic backup "$work/files"; restic check --read-data; restic restore latest --target "$work/restored"
  diff -r "$work/files" "$work/restored$work/files"; restic forget --keep-last 1 --prune
}

with_s3cmd() {
  local here=(s3cmd "--access_key=$ACCESS_KEY" "--secret_key=$SECRET_KEY" --no-ssl "--host=${ENDPOINT#*//}" "--host-bucket=${ENDPOINT#*//}")
  "${here[@]}" mb s3://by-s3cmd; "${here[@]}" sync "$work/files/" s3://by-s3cmd/files/
  "${here[@]}" get s3://by-s3cmd/files/large "$work/large"; cmp "$work/files/large" "$work/large"
  "${here[@]}" rb --recursive --force s3://by-s3cmd
}

# A name on the PATH may have no program behind it.
runs() { "$1" --version >/dev/null 2>&1 || "$1" version >/dev/null 2>&1; }

if [ $# = 1 ]; then
  "with_$1"
  exit
fi
for client in aws mc rclone restic s3cmd; do
  # Midnight Commander is called mc as well.
  if ! runs "$client" || { [ "$client" = mc ] && [[ $(mc --version 2>&1) != *MinIO* ]]; }; then
    fail "$client is not installed"
  fi
  "$0" "$client" > "$work/log" 2>&1 || { cat "$work/log"; fail "$client"; }
  echo "ok: $client"
done
