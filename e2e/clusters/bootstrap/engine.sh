#!/usr/bin/env bash
# Manages a private Docker engine for hosts that have no engine or no registry.
#
# The engine has its own namespaces and no interface to the outside, so the host gets no bridge, route, firewall rule or
# sysctl. Its cgroups are children of the caller's, so the caller's limits still apply.
set -euo pipefail
# shellcheck source=e2e/clusters/bootstrap/common.sh
. "$(dirname "$0")/common.sh"

ENGINE=$STATE/engine
CONTROLLERS=(cpu cpuacct cpuset memory devices freezer blkio pids systemd)

start_time() {
  sed 's/.*) //' "/proc/$1/stat" 2>/dev/null | awk '$1 != "Z" {print $20}'
}

# The PID file includes the start time, so that a reused PID is never mistaken for the engine.
engine_pid() {
  local pid started
  [ -f "$ENGINE/pid" ] && read -r pid started <"$ENGINE/pid" && [ -n "$started" ] &&
    [ "$(start_time "$pid")" = "$started" ] && echo "$pid"
}

stopped() {
  ! engine_pid >/dev/null
}

node_image() {
  echo "localhost/node:$(cat "$STATE/images/version")"
}

# run COMMAND... runs a host command in the engine's network, with the engine's tools on the PATH.
run() {
  local pid
  pid=$(engine_pid) || die "the private engine is not running; start it with: just e2e up"
  nsenter --target "$pid" --net env -u DOCKER_CONTEXT -u HTTP_PROXY -u HTTPS_PROXY -u http_proxy -u https_proxy \
    PATH="$STATE/bin:$PATH" DOCKER_HOST="unix://$ENGINE/docker.sock" DOCKER_CONFIG="$ENGINE/client" \
    ISTHMUS_E2E_ENGINE=private ISTHMUS_E2E_NODE_IMAGE="$(node_image)" "$@"
}

create_cgroups() {
  local controller parent directory
  for controller in "${CONTROLLERS[@]}"; do
    parent=$(awk -F: -v name="$controller" '$2 == name || $2 == "name=" name {print $3}' /proc/self/cgroup)
    [ -n "$parent" ] || die "the private engine needs cgroup v1 with a separate hierarchy for $controller; use Docker instead"
    directory=/sys/fs/cgroup/$controller${parent%/}/isthmus-e2e-$(cksum <<<"$STATE" | cut -d' ' -f1)
    mkdir -p "$directory"
    echo "$directory" >>"$ENGINE/cgroups"
    case $controller in
      # By default, all clusters together would have the CPU weight of a single process.
      cpu) echo 4096 >"$directory/cpu.shares" ;;
      cpuset) cp "$directory"/../cpuset.{cpus,mems} "$directory/" ;;
    esac
  done
}

launch() {
  local directory launcher pid
  (
    while read -r directory; do echo "$BASHPID" >"$directory/cgroup.procs"; done <"$ENGINE/cgroups"
    exec setsid unshare --net --mount --uts --ipc --cgroup --pid --fork "$CLUSTERS/bootstrap/engine-init.sh" "${CONTROLLERS[@]}"
  ) </dev/null >"$ENGINE/log" 2>&1 &
  launcher=$!
  within 30 "the engine's first process (see $ENGINE/log)" pgrep --parent "$launcher"
  pid=$(pgrep --parent "$launcher")
  echo "$pid $(start_time "$pid")" >"$ENGINE/pid"
  within 120 "dockerd (see $ENGINE/log)" test -S "$ENGINE/docker.sock"
}

start() {
  [ "$EUID" = 0 ] || die "the private engine needs root; without root, install Docker and kind"
  mkdir -p "$ENGINE" "$STATE/bin"
  if stopped; then
    stop
    create_cgroups
    echo "Starting the private engine in $STATE. The first start installs packages and takes several minutes."
    "$CLUSTERS/bootstrap/packages.sh"
    "$CLUSTERS/bootstrap/images.sh"
    ln -sf "$STATE"/debian/usr/bin/{docker,kind} "$STATE"/conda/bin/{kubectl,helm,mc} "$STATE/bin/"
    launch
  fi
  run docker image inspect "$(node_image)" >/dev/null 2>&1 ||
    run docker import -c 'ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin' -c 'ENTRYPOINT ["catatonit","--","/kind/entrypoint.sh"]' \
      "$STATE/images/node.tar" "$(node_image)" >/dev/null
}

stop() {
  local pid directory
  if pid=$(engine_pid); then
    kill -KILL "$pid"
    within 120 "the engine to exit" stopped
  fi
  if [ -f "$ENGINE/cgroups" ]; then
    while read -r directory; do
      [ ! -d "$directory" ] || within 30 "$directory to become empty" find "$directory" -depth -type d -exec rmdir {} +
    done <"$ENGINE/cgroups"
  fi
  # Only the images are kept for the next start.
  rm -rf "$ENGINE"/{pid,cgroups,docker.sock} "$ENGINE"/data/{containers,volumes,network}
}

case ${1:-} in
  start) start ;;
  stop) stop ;;
  running) ! stopped ;;
  run) run "${@:2}" ;;
  *) die "usage: engine.sh start | stop | running | run COMMAND..." ;;
esac
