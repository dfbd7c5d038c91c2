# shellcheck shell=bash
# The cache directory and the table of results, which the scripts here and bin/release-check share.

ISTHMUS_CI_CACHE=$(realpath -m "${ISTHMUS_CI_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/isthmus-ci}")
# Debian installs nats-server in /usr/sbin. No S3 client may look for the credentials of the machine.
export ISTHMUS_CI_CACHE PATH=$PATH:/usr/sbin AWS_EC2_METADATA_DISABLED=true
# These packages are outside the workspace.
CHECKER=e2e/nodes/checker/Cargo.toml
WAN_LINK=e2e/wan/link/Cargo.toml

# Makes Cargo build in the cache, unless the caller has chosen a directory. Cargo compares only modification times, so it
# could take another checkout's build of the workspace for this one's.
use_cached_dependencies() {
  [ -z "${CARGO_TARGET_DIR:-}" ] || return 0
  mkdir -p "$ISTHMUS_CI_CACHE"
  export CARGO_TARGET_DIR=$ISTHMUS_CI_CACHE/cargo
  if [ "$(cat "$ISTHMUS_CI_CACHE/checkout" 2>/dev/null)" != "$PWD" ]; then
    cargo clean --workspace --locked
    cargo clean --workspace --locked --profile release
    cargo clean --workspace --locked --profile dist
    cargo clean --workspace --locked --manifest-path "$CHECKER"
    cargo clean --workspace --locked --manifest-path "$WAN_LINK"
    echo "$PWD" >"$ISTHMUS_CI_CACHE/checkout"
  fi
  # A developer's checkout can change during a run, and has its own build directory, so its times are left alone.
  if [ -n "${CI:-}" ]; then
    python3 .ci/source_times.py "$CARGO_TARGET_DIR.times"
  else
    rm -f "$CARGO_TARGET_DIR.times"
  fi
}

# require_steps STEP... exits unless each argument is in the caller's array STEPS.
require_steps() {
  local name
  for name; do
    if [[ " ${STEPS[*]} " != *" $name "* ]]; then
      echo "unknown step '$name': expected one of ${STEPS[*]}" >&2
      exit 64
    fi
  done
}

# run_step DIRECTORY STEP runs the function step_STEP up to its first error, and records the result in the directory.
# Do not call it in a condition, where the shell ignores errors.
run_step() {
  local began=$SECONDS code result=passed
  printf '\n== %s\n' "$2"
  rm -f "$1/$2.result"
  set +e
  (
    set -e
    "step_${2//-/_}"
  )
  code=$?
  set -e
  [ "$code" = 0 ] || result=FAILED
  echo "$result $((SECONDS - began))" >"$1/$2.result"
}

has_passed() { grep -qs '^passed' "$1/$2.result"; }

# report DIRECTORY STEP... prints a table, and fails unless every step has passed.
report() {
  local name result seconds code=0
  printf '\n%-16s %-8s %7s\n' STEP RESULT SECONDS
  for name in "${@:2}"; do
    result='NOT RUN' seconds=-
    [ ! -e "$1/$name.result" ] || read -r result seconds <"$1/$name.result"
    printf '%-16s %-8s %7s\n' "$name" "$result" "$seconds"
    [ "$result" = passed ] || code=1
  done
  return "$code"
}
