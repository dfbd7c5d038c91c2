#!/usr/bin/env bash
# Loses sites behind HAProxy, while an operator pastes what they print: `outages.sh BINARY 1-50`, or `outages.sh --help`.
# `.ci/install debian applications servers` installs the programs.
set -euo pipefail
ROOT=$(realpath "$(dirname "$0")/../..")
export PYTHONPATH=$ROOT/e2e/recovery:$ROOT/e2e/clusters PYTHONDONTWRITEBYTECODE=1 PYTHONUNBUFFERED=1
export AWS_EC2_METADATA_DISABLED=true NO_PROXY=127.0.0.1 PATH=$ROOT/target/servers/bin:$PATH:/usr/sbin
exec "$ROOT/target/applications/bin/python" -m outages "$@"
