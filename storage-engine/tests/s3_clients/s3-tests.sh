#!/usr/bin/env bash
# Runs the public suite github.com/ceph/s3-tests against a site on loopback that lives as long as the run.
#   s3-tests.sh SUITE [PYTEST ARGUMENTS...]
# SUITE: a checkout of the suite; PYTHON: an interpreter with its requirements (SUITE/venv/bin/python).
# ISTHMUS: the binary to test (target/debug/isthmus).
# NODES=4: test a store on that many nodes instead, through one that is not the primary.
set -euo pipefail
suite=$(realpath "${1:?usage: $0 SUITE [PYTEST ARGUMENTS...]}"); shift
python=${PYTHON:-$suite/venv/bin/python} isthmus=$(realpath "${ISTHMUS:-target/debug/isthmus}")
work=$(mktemp -d) && servers=()
trap '[ ${#servers[@]} = 0 ] || { kill "${servers[@]}"; wait || true; }; rm -rf "$work"' EXIT
read -ra ports < <("$python" -c 'import socket
all = [socket.socket() for _ in range(19)]
[one.bind(("127.0.0.1", 0)) for one in all]
print(*[one.getsockname()[1] for one in all])')
s3=${ports[16]} peer=${ports[17]} admin=${ports[18]}

mkdir -p "$work"/rules "$work"/refs/secrets/own
"$isthmus" tools certs "$work/certs" --trust-domain suite.test --site suite=127.0.0.1 >/dev/null
cp "$work"/certs/suite/{tls.crt,tls.key,ca.crt} "$work/refs/secrets/own/"
printf a-secret-of-the-suite > "$work/secret"
for name in testkey-1 testkey-2; do echo "$name:$(head -c 32 /dev/urandom | base64)"; done > "$work/keys"
cat > "$work/site.yaml" <<END
store:
  drives: [d/0, d/1, d/2, d/3]
  s3_listen: "127.0.0.1:$s3"
  encryption_keys_file: keys
  customer_keys_over_http: true
  object_ownership: ObjectWriter
  users:
    - {name: main@suite.test, access_key: main, secret_key_file: secret, bypass_governance: true, policies: [tenant]}
    - {name: iam@suite.test, access_key: iam, secret_key_file: secret}
    - {name: alt@suite.test, access_key: alt, secret_key_file: secret, policies: [tenant]}
    - {name: tenant@suite.test, access_key: tenant, secret_key_file: secret, policies: [tenant]}
  policies:
    - name: tenant
      document: {"Version": "2012-10-17", "Statement": {"Effect": "Allow", "Action":
        ["s3:CreateBucket", "s3:PutBucketObjectLockConfiguration", "s3:PutBucketVersioning"], "Resource": "*"}}
rules_dir: rules
refs_dir: refs
journal: journal.sqlite
peer_listen: "127.0.0.1:$peer"
admin_listen: "127.0.0.1:$admin"
END
cat > "$work/rules/site.yaml" <<END
apiVersion: replication.isthmus.dev/v1alpha1
kind: Site
metadata: {name: suite}
spec:
  siteID: suite
  trustDomain: suite.test
  store: {apiEndpoint: "https://127.0.0.1:$s3", apiTlsSecretRef: {name: own}}
  listener: {advertisedEndpoint: "https://127.0.0.1:$peer", tlsSecretRef: {name: own}}
END
user() { printf '[%s]\ndisplay_name = %s@suite.test\nuser_id = %s@suite.test\nemail = %s@suite.test\naccess_key = %s\nsecret_key = a-secret-of-the-suite\n' "$1" "$2" "$2" "$2" "$2"; }
{
  printf '[DEFAULT]\nhost = 127.0.0.1\nport = %s\nis_secure = False\nssl_verify = False\n[fixtures]\nbucket prefix = t-{random}-\n' "$s3"
  user "s3 main" main; echo "api_name = us-east-1"
  user "s3 alt" alt; user "s3 tenant" tenant; echo "tenant = suite"
  user iam iam; user "iam root" iam; user "iam alt root" alt
} > "$work/suite.conf"

start_nodes() {
  local node members="" port=$s3
  for node in $(seq 0 $((NODES - 1))); do members+="{name: n$node, address: \"127.0.0.1:${ports[node]}\"}, "; done
  for node in $(seq 0 $((NODES - 1))); do
    sed -e '/^rules_dir/,$d' -e "s|drives: .*|drives: [n$node/0, n$node/1]|" -e "s|:$s3\"|:$port\"|" "$work/site.yaml" > "$work/n$node.yaml"
    cat >> "$work/n$node.yaml" <<END
origin: suite
api: {listen: "127.0.0.1:0", tls_dir: certs/suite/store, clients: ["spiffe://suite.test/site/suite/replicator"]}
admin_listen: "127.0.0.1:0"
cluster: {node: n$node, listen: "127.0.0.1:${ports[node]}", members: [$members]}
END
    "$isthmus" serve --only store --config "$work/n$node.yaml" >> "$work/log" 2>&1 & servers+=($!)
    port=0
  done
  for _ in $(seq 100); do "$isthmus" storage move-primary n1 --site "$work/n0.yaml" 2>/dev/null && return; sleep 0.2; done
  cat "$work/log" >&2
  return 1
}
if [ "${NODES:-1}" -gt 1 ]; then
  start_nodes
else
  "$isthmus" serve --config "$work/site.yaml" > "$work/log" 2>&1 & servers+=($!)
  for _ in $(seq 100); do "$isthmus" status --site "$work/admin.sock" >/dev/null 2>&1 && break; sleep 0.1; done
fi
cd "$suite"
S3TEST_CONF=$work/suite.conf "$python" -m pytest -q --tb=line s3tests/functional/test_s3.py "$@"
