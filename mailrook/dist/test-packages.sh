#!/usr/bin/env bash
# Tests the packages whose paths package.sh prints: their contents, lintian and, as root, the life cycle in life.sh.
# The life cycle runs in a throwaway overlay of this machine, and needs curl, iproute2, openssl, postfix and systemd installed.
set -euo pipefail

say() { printf 'test-packages.sh: %s\n' "$*" >&2; }
fail() { say "$@"; exit 1; }

[ $# -gt 0 ] || fail "usage: test-packages.sh PACKAGE..."
here=$(dirname "$(realpath "$0")")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# life.sh finds the packages by name, so they get a directory without other versions.
mkdir "$work/packages"
for package in "$@"; do
    name=$(dpkg-deb --field "$package" Package)
    case $name in
        mailrook | mailrook-mta) cp "$package" "$work/packages/${name}_tested.deb" ;;
        mailrook-dbgsym) continue ;;
        *) fail "unexpected package $name: $package" ;;
    esac
    echo "$name" >>"$work/names"
    dpkg-deb --contents "$package" >>"$work/contents"
done
[ "$(LC_ALL=C sort "$work/names" | xargs)" = "mailrook mailrook-mta" ] || fail "expected one mailrook and one mailrook-mta package"

for file in etc/fail2ban/filter.d/mailrook.conf etc/fail2ban/jail.d/mailrook.conf usr/share/mailrook/grafana/mailrook.json \
    usr/share/doc/mailrook/docs/{README.md,repair.md,guides/cluster/repair.md,images/cluster.svg}; do
    grep -q " \./$file\$" "$work/contents" || fail "the packages lack /$file"
done

# The skipped checks are slow, and none of their tags is an error.
lintian --dont-check-part binaries/spelling,files/contents/line-length,files/encoding --fail-on error "$@" >"$work/log" 2>&1 ||
    { cat "$work/log" >&2; fail "lintian failed; see above"; }
say "the contents and lintian checks passed"

# The prerequisites are not installed here: whoever only wants packages should not get Postfix with them.
obstacle=
for program in curl ip openssl postfix systemctl; do
    command -v "$program" >/dev/null || obstacle="$program is missing"
done
[ "$(id -u)" = 0 ] || obstacle="that needs root"
[ ! -e /etc/mailrook ] || obstacle="Mailrook is installed here"
if [ -n "$obstacle" ]; then
    say "installation, upgrade and removal were NOT tested, because $obstacle. On a machine without Mailrook, run:"
    printf '  sudo apt-get install --no-install-recommends curl iproute2 openssl postfix systemd\n  sudo%s\n' \
        "$(printf ' %q' "$here/test-packages.sh" "$@")" >&2
    exit 0
fi
INSTALL_COMMAND=$(grep '^apt install ' "$here/../../docs/start/install.md") || fail "docs/start/install.md has no apt command"
export INSTALL_COMMAND
# root.sh creates its mount point in TMPDIR, where it is removed with the rest.
if ! TMPDIR=$work unshare --mount --net --pid --fork --kill-child "$here/root.sh" "$here/life.sh" "$work/packages" >"$work/log" 2>&1 ||
    ! grep -qx "all is well" "$work/log"; then
    cat "$work/log" >&2
    fail "the life cycle test failed; see above"
fi
say "installation, upgrade and removal passed"
