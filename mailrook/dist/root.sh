#!/bin/bash
# Runs SCRIPT as root of a copy of this machine that takes all changes in memory, with a network, processes and packages of its own, so that
# servers may have their real ports. `unshare --mount --net --pid --fork` calls it.
set -eu
script=$1 packages=$2
mount --make-rprivate /
space=$(mktemp -d)
mount -t tmpfs tmpfs "$space"
mkdir "$space/changes" "$space/work" "$space/root"
mount -t overlay overlay -o "lowerdir=/,upperdir=$space/changes,workdir=$space/work" "$space/root"
mount --rbind /dev "$space/root/dev"
mount -t proc proc "$space/root/proc"
mount -t tmpfs tmpfs "$space/root/run"
mkdir "$space/root/packages"
cp "$script" "$packages"/*.deb "$space/root/packages"
ip link set lo up
exec env -u TMPDIR chroot "$space/root" bash "/packages/$(basename "$script")"
