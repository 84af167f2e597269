#!/usr/bin/env bash
# Repacks the Debian package as a tarball for /usr/local, next to the package, and prints its path.
set -euo pipefail

[ $# = 1 ] || { echo "usage: tarball.sh mailrook_VERSION_ARCHITECTURE.deb" >&2; exit 2; }
version=$(dpkg-deb --field "$1" Version)
name=mailrook-${version%-*}-linux-$(dpkg-deb --field "$1" Architecture)
tarball=$(dirname "$1")/$name.tar.gz
work=$(mktemp -d)
trap 'rm -rf "$work" "$tarball.new"' EXIT

umask 022
dpkg-deb --extract "$1" "$work/package"
mv "$work/package/usr" "$work/$name"
# The package's unit names /usr/bin.
install -D -m 644 "$(dirname "$0")/../mailrook/dist/mailrook.service" "$work/$name/lib/systemd/system/mailrook.service"
tar -C "$work" --sort=name --owner=0 --group=0 --mtime="$work/$name/bin/mailrook" -c "$name" | gzip -n >"$tarball.new"
mv "$tarball.new" "$tarball"
echo "$tarball"
