#!/usr/bin/env bash
# Checks the data of real programs after a site is lost: `applications.sh BINARY`, or `applications.sh --help`.
# `.ci/install debian everyday servers applications litestream` installs the programs.
set -euo pipefail
ROOT=$(realpath "$(dirname "$0")/../..")
# The programs must not inherit the user's credentials, proxies or repositories.
exec env -i PYTHONPATH="$ROOT/e2e/recovery:$ROOT/e2e/clusters" PYTHONDONTWRITEBYTECODE=1 PYTHONUNBUFFERED=1 \
  PATH="$ROOT/target/everyday/bin:$ROOT/target/litestream/bin:$ROOT/target/servers/bin:$PATH" \
  HOME=/nonexistent TMPDIR="${TMPDIR:-/tmp}" AWS_EC2_METADATA_DISABLED=true ${ISTHMUS_LOG:+"ISTHMUS_LOG=$ISTHMUS_LOG"} \
  "$ROOT/target/applications/bin/python" -m applications "$@"
