#!/usr/bin/env bash
# Packages an existing binary: creates mailrook_VERSION_ARCHITECTURE.deb and mailrook-mta_VERSION_all.deb in DIRECTORY, and prints
# their paths. `./mailrook-dev package` builds the binary and then runs this script.
set -euo pipefail

fail() { printf 'package.sh: %s\n' "$*" >&2; exit 1; }

[ $# = 2 ] || fail "usage: package.sh PROGRAM DIRECTORY"
program=$(realpath "$1") folder=$(realpath -m "$2")
cd "$(dirname "$0")"
root=$(cd ../.. && pwd)
version=$("$program" --version) || fail "$program does not run on this machine"
version=${version##* }
if ldd "$program" | grep -q librocksdb; then
    fail "$program links to a shared RocksDB library that no Debian package provides: use ./mailrook-dev package"
fi

# Untagged commits get a timestamp suffix, so they sort after the release and in commit order. SOURCE_DATE_EPOCH makes the build reproducible.
if commit=$(git -C "$root" log -1 --format=%ct 2>/dev/null) && [ -z "$(git -C "$root" tag --points-at HEAD "v$version")" ]; then
    version+=+$(date -u -d "@$commit" +%Y%m%d.%H%M%S)
fi
export SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-${commit:-$(date +%s)}}

# Packages are moved to their destination only when complete, so a failure leaves no partial file.
trap 'echo "package.sh: no package was built; see the error above. If the disk is full, set TMPDIR to another directory" >&2' ERR
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
source=$work/mailrook
mkdir -p "$source/completions" "$folder"
cp -r debian fail2ban grafana prometheus/mailrook.rules.yml "$source/"
cp -r "$root/docs" "$root/CHANGELOG.md" "$source/"
rm -r "$source/docs/theme"
cp "$program" "$source/mailrook"
"$program" man "$source/man" >/dev/null
"$program" completion bash >"$source/completions/mailrook"
"$program" completion zsh >"$source/completions/_mailrook"
"$program" completion fish >"$source/completions/mailrook.fish"
"$program" config example | sed 's/^#user = "mailrook"/user = "mailrook"/' >"$source/mailrook.toml.example"
./licences.py >"$source/licences.txt"
sed 's,/usr/local/bin/,/usr/bin/,' mailrook.service >"$source/debian/mailrook.service"

maintainer="${DEBFULLNAME:-The Mailrook authors} <${DEBEMAIL:-mailrook@example.org}>"
sed -i "s/@MAINTAINER@/$maintainer/" "$source/debian/control"
# The licence text after the copyright line, formatted for a Debian copyright file.
mit=$(sed '1,/^Copyright/d; 1,/^$/d; s/^$/./; s/^/ /' "$root/LICENSE-MIT")
awk -v mit="$mit" '$0 == "@MIT@" { print mit; next } { print }' debian/copyright >"$source/debian/copyright"
cat >"$source/debian/changelog" <<END
mailrook ($version-1) unstable; urgency=medium

  * See changelog.gz.

 -- $maintainer  $(date -u -R -d "@$SOURCE_DATE_EPOCH")
END

log=$work/log
if ! (cd "$source" && DEB_BUILD_OPTIONS='' DEB_RULES_REQUIRES_ROOT=no debian/rules binary) >"$log" 2>&1; then
    tail -n 20 "$log" >&2
    fail "building the package failed; see the log above"
fi
for package in "$work"/*.deb; do
    name=$(basename "$package")
    cp "$package" "$folder/$name.new"
    mv "$folder/$name.new" "$folder/$name"
    echo "$folder/$name"
done
