#!/usr/bin/env bash
# Publishes a release of a binary to a local registry, and checks it. Needs root. docs/design/releasing.md describes the test.
#
#   e2e/release/run.sh BINARY [UNITTEST_OPTION...]
set -euo pipefail
[ $# -ge 1 ] || { echo "usage: e2e/release/run.sh BINARY [UNITTEST_OPTION...]" >&2; exit 64; }
ISTHMUS_BINARY=$(realpath "$1")
cd "$(dirname "$0")/../.."

.ci/install debian publishing registry compose kubernetes
# The bill of materials needs the manifests of all dependencies, and the test cannot download them.
cargo tree --locked -p isthmus -e normal >/dev/null

# The test's network has only a loopback interface, so nothing can reach a public registry or transparency log.
export ISTHMUS_BINARY PYTHONDONTWRITEBYTECODE=1 PATH=$PATH:/usr/sbin
exec unshare --net sh -ec 'ip link set lo up; exec python3 e2e/release/test_release.py --verbose "$@"' sh "${@:2}"
