#!/usr/bin/env bash
# Installs the Kubernetes control plane, etcd and CoreDNS from conda-forge, for the kubernetes/* scenarios of test/scenarios. An existing
# installation of the same versions is kept. scripts/services-setup.sh installs the Debian packages that the scenarios also need.
#
#   TSUNAGI_KUBERNETES_DIR   where to install (default /var/cache/tsunagi-kubernetes)
set -euo pipefail

packages=(kubernetes-server=1.34.3 kubernetes-client=1.34.3 etcd=3.4.16 coredns=1.8.4)
directory=${TSUNAGI_KUBERNETES_DIR:-/var/cache/tsunagi-kubernetes}

if [ "$(cat "$directory/.packages" 2>/dev/null)" != "${packages[*]}" ]; then
  if ! command -v micromamba >/dev/null; then
    echo 'Install micromamba first: this script uses it to get Kubernetes from conda-forge.' >&2
    exit 1
  fi
  micromamba create --yes --quiet --prefix "$directory" --override-channels --channel conda-forge "${packages[@]}" >/dev/null
  echo "${packages[*]}" >"$directory/.packages"
fi
echo "Kubernetes: ${packages[*]} in $directory"
