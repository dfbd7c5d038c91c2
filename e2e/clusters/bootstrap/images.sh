#!/usr/bin/env bash
# Builds the node image and the scenarios' images from the installed packages, as archives in $STATE/images.
set -euo pipefail
# shellcheck source=e2e/clusters/bootstrap/common.sh
. "$(dirname "$0")/common.sh"

SOURCES=$CLUSTERS/bootstrap
DEBIAN=$STATE/debian
CONDA=$STATE/conda/bin
WORK=$STATE/images.partial
NODE=$WORK/node

# pack DIRECTORY ARCHIVE NAME:TAG [ENTRYPOINT_JSON] writes an image with one layer, and removes the directory.
pack() {
  tar -C "$1" --numeric-owner -cf "$WORK/layer.tar" .
  printf '{"architecture":"%s","os":"linux","config":{"Env":["PATH=%s"],"Entrypoint":%s},"rootfs":{"type":"layers","diff_ids":["sha256:%s"]}}' \
    "$(dpkg --print-architecture)" /usr/local/bin:/usr/sbin:/usr/bin:/bin "${4:-null}" \
    "$(sha256sum <"$WORK/layer.tar" | cut -d' ' -f1)" >"$WORK/config.json"
  printf '[{"Config":"config.json","RepoTags":["%s"],"Layers":["layer.tar"]}]' "$3" >"$WORK/manifest.json"
  tar -C "$WORK" --remove-files -cf "$2" manifest.json config.json layer.tar
  rm -r "$1"
}

# add_programs DIRECTORY PATTERN... copies Debian's programs together with their shared libraries.
add_programs() {
  local target=$1 files
  shift
  mkdir -p "$target"
  files=$(chroot "$DEBIAN" sh -c "ls $*; ldd $* | grep '^[[:space:]]' | grep -o '/[^ ]*'" | sort -u | cut -c2-)
  chroot "$DEBIAN" tar -C / -chf - -T - <<<"$files" | tar -C "$target" -xf -
}

# add_trees DIRECTORY PATH... copies directories of the Debian root.
add_trees() {
  tar -C "$DEBIAN" -cf - "${@:2}" | tar -C "$1" -xf -
}

add_shell() {
  install -D "$DEBIAN/usr/bin/busybox" "$1/bin/busybox"
  chroot "$1" /bin/busybox --install -s /bin
}

# system_image NAME:TAG builds an image under the name that kubeadm asks for.
system_image() {
  local name=${1##*/} root=$WORK/root entrypoint=null
  name=${name%:*}
  mkdir -p "$root/usr/local/bin"
  case $name in
    pause)
      cp "$DEBIAN/usr/bin/catatonit" "$root/pause"
      entrypoint='["/pause","-P"]'
      sed "s|SANDBOX_IMAGE|$1|" "$SOURCES/node/containerd.toml" >"$NODE/kind/containerd.toml"
      ;;
    coredns)
      cp "$CONDA/coredns" "$SOURCES/images/coredns.sh" "$root/"
      add_shell "$root"
      entrypoint='["/coredns.sh"]'
      ;;
    etcd)
      add_programs "$root" /usr/bin/etcd
      add_shell "$root"
      cp "$SOURCES/images/etcd.sh" "$root/usr/local/bin/etcd"
      ;;
    kube-proxy)
      ln "$CONDA/$name" "$root/usr/local/bin/"
      add_programs "$root" /usr/sbin/iptables{,-save,-restore} /usr/sbin/conntrack '/usr/lib/*/xtables/*.so'
      ;;
    *)
      # These programs need the dynamic loader, although ldd reports them as static.
      ln "$CONDA/$name" "$root/usr/local/bin/"
      add_programs "$root" /usr/bin/true
      ;;
  esac
  pack "$root" "$NODE/kind/images/$name.tar" "$1" "$entrypoint"
}

node_image() {
  local image
  # The copy consists of hard links, so existing files must be replaced and never overwritten.
  cp -al "$DEBIAN" "$NODE"
  rm -rf "$NODE"/usr/{sbin/docker*,bin/docker*,bin/kind,bin/prometheus,lib/postgresql} "$NODE"/var/lib/postgresql "$NODE/etc/resolv.conf"
  ln "$CONDA"/{kubeadm,kubelet,kubectl} "$NODE/usr/local/bin/"
  cp -r "$SOURCES/node" "$NODE/kind"
  mkdir "$NODE/kind/images"
  "$CONDA/kubeadm" version -o short >"$NODE/kind/version"
  for image in $("$CONDA/kubeadm" config images list --kubernetes-version "$(cat "$NODE/kind/version")"); do
    system_image "$image"
  done
  mv "$NODE/kind/containerd.toml" "$NODE/etc/containerd/config.toml"
  tar -C "$NODE" --numeric-owner --exclude='./dev/*' -cf "$WORK/node.tar" .
  rm -r "$NODE"
}

workload_images() {
  local root=$WORK/root
  # The further libraries are for the wheels that MLflow needs.
  add_programs "$root" /usr/bin/python3 '/usr/lib/python3.13/lib-dynload/*.so' '/lib/*/lib'{gcc_s,pthread,rt,dl}'.so.*'
  mkdir -m 1777 "$root/tmp"
  add_trees "$root" usr/lib/python3.13
  pack "$root" "$WORK/python.tar" localhost/python:e2e

  add_programs "$root" /usr/bin/prometheus
  pack "$root" "$WORK/prometheus.tar" localhost/prometheus:e2e '["prometheus"]'

  add_programs "$root" /usr/bin/true
  cp "$CONDA/minio" "$root/usr/bin/"
  pack "$root" "$WORK/minio.tar" localhost/minio:e2e '["minio"]'

  add_programs "$root" /usr/lib/postgresql/17/{bin/initdb,bin/postgres,lib/plpgsql.so,lib/dict_snowball.so}
  add_trees "$root" usr/share/postgresql usr/share/zoneinfo
  add_shell "$root"
  mkdir -p "$root/etc"
  echo 'postgres:x:999:999::/data:/bin/sh' >"$root/etc/passwd"
  pack "$root" "$WORK/postgres.tar" localhost/postgres:e2e
}

version=$(cd "$SOURCES" && find images.sh images node -type f ! -name '*.pyc' | sort | xargs cat | sha256sum | cut -c1-12)
[ "$(cat "$STATE/images/version" 2>/dev/null)" != "$version" ] || exit 0
rm -rf "$WORK" "$STATE/images"
mkdir "$WORK"
workload_images
node_image
echo "$version" >"$WORK/version"
mv "$WORK" "$STATE/images"
