#!/usr/bin/env bash
# Installs the Debian and conda-forge packages that the private engine and its images are built from.
set -euo pipefail
# shellcheck source=e2e/clusters/bootstrap/common.sh
. "$(dirname "$0")/common.sh"

DEBIAN_PACKAGES=(
  docker.io docker-cli kind containerd runc containernetworking-plugins etcd-server
  iptables nftables iproute2 conntrack busybox-static catatonit procps mount mawk curl
  python3-minimal libpython3-stdlib postgresql-17 prometheus
)
CONDA_PACKAGES=(kubernetes-server=1.34 kubernetes-node=1.34 kubernetes-client=1.34 kubernetes-helm coredns minio-server minio-client)

install_debian() {
  local mirror path options=()
  if ! command -v mmdebstrap >/dev/null; then
    apt-get -qq update
    apt-get -qq -o DPkg::Lock::Timeout=300 install -y --no-install-recommends mmdebstrap debian-archive-keyring
  fi
  # shellcheck disable=SC2016 # apt-get expands $(REPO_URI).
  mirror=${DEBIAN_MIRROR:-$(apt-get indextargets --no-release-info --format '$(REPO_URI)' | sed -n '\|/debian/$|p' | sed -n 1p)}
  for path in '/usr/share/doc/*' '/usr/share/locale/*' '/usr/lib/*/libLLVM*' '/usr/lib/*/libz3*' /usr/bin/promtool; do
    options+=("--dpkgopt=path-exclude=$path")
  done
  rm -rf "$STATE/debian.partial"
  unshare --mount mmdebstrap --quiet --mode=root --variant=essential "${options[@]}" --dpkgopt=force-unsafe-io \
    --include="${DEBIAN_PACKAGES[*]}" trixie "$STATE/debian.partial" ${mirror:+"$mirror"}
  mv "$STATE/debian.partial" "$STATE/debian"
}

[ -d "$STATE/debian" ] || install_debian
if [ ! -x "$STATE/conda/bin/mc" ]; then
  command -v micromamba >/dev/null || die "micromamba is not installed; the private engine needs it to install Kubernetes"
  micromamba create -q -y -p "$STATE/conda" -c conda-forge "${CONDA_PACKAGES[@]}"
fi
