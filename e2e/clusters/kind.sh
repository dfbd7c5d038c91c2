#!/usr/bin/env bash
# Runs the end-to-end tests in kind clusters. README.md describes the commands.
set -euo pipefail
# shellcheck source=e2e/clusters/bootstrap/common.sh
. "$(dirname "$0")/bootstrap/common.sh"

ENGINE=$CLUSTERS/bootstrap/engine.sh
VENV=$STATE/venv
# The network plugin of this image enforces NetworkPolicies.
STOCK_IMAGE=${ISTHMUS_E2E_NODE_IMAGE:-kindest/node:v1.34.0}
export KUBECONFIG=$STATE/kubeconfig KUBECACHEDIR=$STATE/cache/kubectl PATH=$CLUSTERS/../../bin:$PATH
export PYTHONPATH=$CLUSTERS:$CLUSTERS/bootstrap/node PYTHONPYCACHEPREFIX=$STATE/cache/python PYTHONUNBUFFERED=1

install_python_packages() {
  if ! cmp -s "$CLUSTERS/requirements.txt" "$VENV/requirements.txt"; then
    python3 -m venv "$VENV"
    "$VENV/bin/pip" install -q --disable-pip-version-check -r "$CLUSTERS/requirements.txt"
    cp "$CLUSTERS/requirements.txt" "$VENV/"
  fi
}

detect_engine() {
  if ! "$ENGINE" running && { docker image inspect "$STOCK_IMAGE" || docker pull "$STOCK_IMAGE"; } >/dev/null 2>&1; then
    echo docker
  else
    echo private
  fi
}

# with_engine COMMAND... runs a command where docker, kind, kubectl and helm reach the clusters.
with_engine() {
  case ${ISTHMUS_E2E_ENGINE:-$(detect_engine)} in
    docker) ISTHMUS_E2E_ENGINE=docker ISTHMUS_E2E_NODE_IMAGE=$STOCK_IMAGE "$@" ;;
    private)
      "$ENGINE" start >&2
      trap stop_unused_engine EXIT
      "$ENGINE" run "$@"
      ;;
    *) die "invalid ISTHMUS_E2E_ENGINE '$ISTHMUS_E2E_ENGINE': expected docker or private" ;;
  esac
}

stop_unused_engine() {
  [ -d "$STATE/clusters" ] || "$ENGINE" stop
}

down() {
  if [ "$(cat "$STATE/clusters/engine" 2>/dev/null)" = docker ]; then
    kind delete clusters isthmus-{a,b,c,d}
  fi
  "$ENGINE" stop
  rm -rf "$STATE/clusters" "$KUBECONFIG"
}

lint() {
  cd "$CLUSTERS"
  "$VENV/bin/ruff" check --no-cache
  "$VENV/bin/ruff" format --no-cache --check
  "$VENV/bin/mypy" --cache-dir "$STATE/cache/mypy"
  "$VENV/bin/python" -m unittest discover --quiet tests
}

api_tests() {
  local kubeconfigs=("$STATE"/clusters/*.kubeconfig)
  [ -f "${kubeconfigs[0]}" ] || die "no cluster is up; create the clusters with: just e2e up"
  ISTHMUS_E2E_KUBECONFIGS=$(IFS=: && echo "${kubeconfigs[*]}")
  export ISTHMUS_E2E_KUBECONFIGS
  cd "$CLUSTERS/../.."
  # The private engine's network cannot download crates.
  cargo fetch --locked
  with_engine cargo test --workspace --locked --test system -- --include-ignored --nocapture crds:: kube::
}

case ${1:-} in
  down) down ;;
  exec) with_engine "${@:2}" ;;
  api-tests) api_tests ;;
  lint)
    install_python_packages
    lint
    ;;
  preflight)
    install_python_packages
    PATH=$CLUSTERS/../../target/kubernetes/bin:$PATH "$VENV/bin/python" -m preflight "${@:2}"
    ;;
  list | -h | --help)
    install_python_packages
    "$VENV/bin/python" -m harness build --help
    ;;
  *)
    install_python_packages
    # Builds may download crates, so they run outside the private engine's network.
    "$VENV/bin/python" -m harness build "$@"
    with_engine "$VENV/bin/python" -m harness run "$@"
    ;;
esac
