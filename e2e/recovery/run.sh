#!/usr/bin/env bash
# Runs seeded client actions and operator events against real sites: `run.sh BINARY 1-50`, or `run.sh --help`.
# `.ci/install debian clients` installs the programs.
set -euo pipefail
ROOT=$(realpath "$(dirname "$0")/../..")
export PYTHONPATH=$ROOT/e2e/recovery:$ROOT/e2e/clusters PYTHONDONTWRITEBYTECODE=1 PYTHONUNBUFFERED=1
export AWS_EC2_METADATA_DISABLED=true PATH=$PATH:/usr/sbin
exec "$ROOT/target/clients/bin/python" -m recovery "$@"
