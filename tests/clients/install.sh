#!/bin/sh
# Installs the clients that come from language registries into a folder outside the clone:
#   install.sh DIR        (default: $MAILROOK_CLIENTS_DIR, or ~/.cache/mailrook/clients)
# Versions are pinned: a client's new quirk should come as a change here, not as a red morning.
set -eu
dir=${1:-${MAILROOK_CLIENTS_DIR:-$HOME/.cache/mailrook/clients}}
mkdir -p "$dir"
pip_packages='IMAPClient==5.0.0 jmapc==0.4.0 openapi-python-client==0.29.1'
[ -z "${MAILROOK_LONG:-}" ] || pip_packages="$pip_packages schemathesis==4.32.5"
npm_packages='imapflow@2.16.4 jmap-jam@0.13.1'
# Lists the installed versions, so that a cached folder follows a change here.
installed=$dir/installed.txt
[ -x "$dir/venv/bin/pip" ] || python3 -m venv "$dir/venv"
for package in $pip_packages $npm_packages; do
    ! grep -qsxF "$package" "$installed" || continue
    case $package in
        *==*) "$dir/venv/bin/pip" install --quiet "$package" ;;
        *) (cd "$dir" && npm install --silent --no-audit --no-fund --save-exact --prefix "$dir" "$package" >/dev/null) ;;
    esac
    echo "$package" >>"$installed"
done
echo "$dir"
