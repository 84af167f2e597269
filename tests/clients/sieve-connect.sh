#!/bin/sh
# sieve-connect: checks, uploads, activates, downloads and deletes a script, over STARTTLS.
set -eu
cd "$WORK"
sieve() {
    printf '%s\n' "$PASSWORD" | sieve-connect --nosrv -4 --server "$HOST" --port "$MANAGESIEVE" \
        --user "$USER" --passwordfd 0 --tlscafile "$CA" "$@"
}
refused() {
    text=$1
    shift
    if sieve "$@" > said 2>&1; then echo "accepted: $*"; exit 1; fi
    grep "$text" said || { cat said; exit 1; }
}

printf 'require "fileinto";\r\n# Grüße\r\nif header :contains "subject" "x" { fileinto "Trash"; }\r\n' > good
printf 'keep;\r\nfrobnicate;\r\nfileinto "Trash";\r\n' > bad

sieve --localsieve good --checkscript
refused "line 2: " --localsieve bad --remotesieve bad --upload
sieve --localsieve good --remotesieve "my rules" --upload
sieve --remotesieve "my rules" --activate
test "$(sieve --authmech LOGIN --list)" = '"my rules" ACTIVE'
sieve --localsieve copy --remotesieve "my rules" --download
cmp good copy
refused "ACTIVE" --remotesieve "my rules" --delete
sieve --deactivate
sieve --remotesieve "my rules" --delete
listed=$(sieve --list)
test -z "$listed"
