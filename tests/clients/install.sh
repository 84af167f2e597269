#!/bin/sh
# Installs the clients that come from language registries into a folder outside the clone:
#   install.sh DIR        (default: $MAILROOK_CLIENTS_DIR, or ~/.cache/mailrook/clients)
# Versions are pinned: a client's new quirk should come as a change here, not as a red morning.
set -eu
dir=${1:-${MAILROOK_CLIENTS_DIR:-$HOME/.cache/mailrook/clients}}
mkdir -p "$dir"
if ! "$dir/venv/bin/python" -c 'import imapclient' 2>/dev/null; then
    python3 -m venv "$dir/venv"
    "$dir/venv/bin/pip" install --quiet 'IMAPClient==3.0.1'
fi
if ! "$dir/venv/bin/python" -c 'import jmapc' 2>/dev/null; then
    "$dir/venv/bin/pip" install --quiet 'jmapc==0.4.0'
fi
if [ -n "${MAILROOK_LONG:-}" ] && [ ! -x "$dir/venv/bin/schemathesis" ]; then
    "$dir/venv/bin/pip" install --quiet 'schemathesis==4.32.5'
fi
if [ ! -x "$dir/venv/bin/openapi-python-client" ]; then
    "$dir/venv/bin/pip" install --quiet 'openapi-python-client==0.29.1'
fi
if [ ! -d "$dir/node_modules/imapflow" ]; then
    (cd "$dir" && npm install --silent --no-audit --no-fund --prefix "$dir" 'imapflow@1.0.171' >/dev/null)
fi
if [ ! -d "$dir/node_modules/jmap-jam" ]; then
    (cd "$dir" && npm install --silent --no-audit --no-fund --prefix "$dir" 'jmap-jam@0.13.1' >/dev/null)
fi
echo "$dir"
