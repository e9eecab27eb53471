#!/usr/bin/env bash
# Installs, on Debian, the servers that strategies are tested against and the dependencies of test/scenarios. Anything
# already installed is skipped, so a second run is fast. No server is started: tests run their own servers, with
# separate ports and directories.
set -euo pipefail

packages=(
  chromium
  dnsmasq-base
  fonts-dejavu-core
  iproute2
  libavahi-core7
  libdaemon0
  libdbus-1-3
  libfaketime
  nats-server
  nftables
  openssl
  pgbouncer
  postgresql
  prometheus
  redis-server
  tmux
  util-linux
)

if ! command -v apt-get >/dev/null; then
  echo 'This is no Debian. Install dnsmasq, OpenSSL and PostgreSQL with your own tools; the tests use what they find.' >&2
  exit 1
fi
export DEBIAN_FRONTEND=noninteractive

is_installed() {
  [ "$(dpkg-query --show --showformat='${db:Status-Status}' "$1" 2>/dev/null)" = installed ]
}

missing=()
for package in "${packages[@]}"; do
  is_installed "$package" || missing+=("$package")
done
if [ "${#missing[@]}" -gt 0 ]; then
  if [ "$(id -u)" -ne 0 ]; then
    echo 'Run this as root: it installs packages.' >&2
    exit 1
  fi
  echo "Installing ${missing[*]}"
  # Keep packages from starting their services.
  policy=/usr/sbin/policy-rc.d
  if [ ! -e "$policy" ]; then
    printf '#!/bin/sh\nexit 101\n' >"$policy"
    chmod 755 "$policy"
    trap 'rm -f "$policy"' EXIT
  fi
  # Also keep PostgreSQL from creating its default database.
  cluster=/etc/postgresql-common/createcluster.conf
  if [ ! -e "$cluster" ]; then
    mkdir -p "${cluster%/*}"
    echo 'create_main_cluster = false' >"$cluster"
  fi
  apt-get update -qq
  apt-get install -y -qq --no-install-recommends -o Dpkg::Options::=--force-confold "${missing[@]}" >/dev/null
fi
# Installing these two would add a service and edit /etc/nsswitch.conf, so they are only unpacked.
avahi=/var/cache/tsunagi-avahi
if [ ! -d "$avahi" ]; then
  downloads=$(mktemp -d)
  chown _apt "$downloads"
  [ "${#missing[@]}" -gt 0 ] || apt-get update -qq
  (cd "$downloads" && apt-get download -qq avahi-daemon libnss-mdns)
  for archive in "$downloads"/*.deb; do dpkg-deb --extract "$archive" "$downloads/root"; done
  mv "$downloads/root" "$avahi"
  rm -r "$downloads"
fi
# Debian 12 packages neither the Gleam compiler nor Valkey. Their tests are skipped if they are missing.
for program in gleam valkey-server; do
  if ! command -v "$program" >/dev/null && command -v micromamba >/dev/null; then
    micromamba create -y -q -p "/opt/$program" -c conda-forge "$program" >/dev/null &&
      ln -sf "/opt/$program/bin/$program" "/usr/local/bin/$program"
  fi
done
echo "Services: ${packages[*]}"
