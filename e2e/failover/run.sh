#!/usr/bin/env bash
# Measures what boto3, mc and rclone see of a failover through HAProxy: `run.sh BINARY`, or `run.sh --help`.
# `.ci/install debian clients everyday` installs the programs.
set -euo pipefail
ROOT=$(realpath "$(dirname "$0")/../..")
export PYTHONPATH=$ROOT/e2e/failover:$ROOT/e2e/clusters PYTHONDONTWRITEBYTECODE=1 PYTHONUNBUFFERED=1
export PATH=$ROOT/target/everyday/bin:$PATH:/usr/sbin
exec "$ROOT/target/clients/bin/python" -m failover "$@"
