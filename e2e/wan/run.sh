#!/usr/bin/env bash
# Measures replication over an emulated long-distance link, in private namespaces. README.md describes the commands.
set -euo pipefail
ROOT=$(realpath "$(dirname "$0")/../..")
export PYTHONPATH=$ROOT/e2e/wan:$ROOT/e2e/nodes:$ROOT/e2e/clusters PYTHONDONTWRITEBYTECODE=1 PYTHONUNBUFFERED=1
export PATH=$PATH:$ROOT/target/servers/bin:$ROOT/target/everyday/bin

cargo build --quiet --locked --release --manifest-path "$ROOT/e2e/wan/link/Cargo.toml" --target-dir "$ROOT/target/wan/link"
# The PID namespace ends every server when the harness exits.
exec unshare --net --pid --mount-proc --kill-child python3 -m wan "$@"
