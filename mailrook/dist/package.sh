#!/usr/bin/env bash
# Packs a program that is built: makes mailrook_VERSION_ARCHITECTURE.deb and mailrook-mta_VERSION_all.deb in FOLDER, and prints where they
# are. `./mailrook-dev package` builds the program for it.
#
# With --trial the program may need libraries that no package has, as those have that are built for this machine's tests.
set -euo pipefail

fail() { printf 'package.sh: %s\n' "$*" >&2; exit 1; }

trial=
if [ "${1:-}" = --trial ]; then trial=1 && shift; fi
[ $# = 2 ] || fail "say: package.sh [--trial] PROGRAM FOLDER"
program=$(realpath "$1") folder=$(realpath -m "$2")
cd "$(dirname "$0")"
root=$(cd ../.. && pwd)
version=$("$program" --version) || fail "$program does not run on this machine"
version=${version##* }
if [ -z "$trial" ] && ldd "$program" | grep -q librocksdb; then
    fail "$program has RocksDB outside, which no Debian package brings: use ./mailrook-dev package"
fi

# Commits after a release are newer than it, and each is newer than the one before. SOURCE_DATE_EPOCH makes the same package of the same program.
if commit=$(git -C "$root" log -1 --format=%ct 2>/dev/null) && [ -z "$(git -C "$root" tag --points-at HEAD "v$version")" ]; then
    version+=+$(date -u -d "@$commit" +%Y%m%d.%H%M%S)
fi
export SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-${commit:-$(date +%s)}}

# Whatever fails below, packages are moved to their place only once they are whole.
trap 'echo "package.sh: no package was made, for the reason above; where room is missing, TMPDIR names another place" >&2' ERR
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
source=$work/mailrook
mkdir -p "$source/completions" "$folder"
cp -r debian prometheus/mailrook.rules.yml "$source/"
cp -r "$root/docs" "$root/CHANGELOG.md" "$source/"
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
# Below the line about the copyright, as the licence stands in a Debian copyright file.
mit=$(sed '1,/^Copyright/d; 1,/^$/d; s/^$/./; s/^/ /' "$root/LICENSE-MIT")
awk -v mit="$mit" '$0 == "@MIT@" { print mit; next } { print }' debian/copyright >"$source/debian/copyright"
cat >"$source/debian/changelog" <<END
mailrook ($version-1) unstable; urgency=medium

  * See changelog.gz.

 -- $maintainer  $(date -u -R -d "@$SOURCE_DATE_EPOCH")
END

log=$work/log
if ! (cd "$source" && MAILROOK_TRIAL=$trial DEB_BUILD_OPTIONS=${trial:+noautodbgsym} DEB_RULES_REQUIRES_ROOT=no debian/rules binary) >"$log" 2>&1; then
    tail -n 20 "$log" >&2
    fail "the package could not be made; the reason stands above"
fi
for package in "$work"/*.deb; do
    name=$(basename "$package")
    cp "$package" "$folder/$name.new"
    mv "$folder/$name.new" "$folder/$name"
    echo "$folder/$name"
done
