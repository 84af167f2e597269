#!/bin/bash
# The life of the packages on a machine that has Postfix: installed, set up, used, upgraded, removed. Run by root.sh.
# INSTALL_COMMAND is the command with which the manual installs both packages.
set -eu
cd /packages

check() { # check WHAT COMMAND...
    local what=$1
    shift
    "$@" || { echo "FAILED: $what ($*)"; exit 1; }
    echo "ok: $what"
}
fails() { ! "$@"; }
is() { [ "$1" = "$2" ] || { echo "is: $1"; return 1; }; }
said() { grep -q "$1" /packages/said || { cat /packages/said; return 1; }; }
as_mailrook() { setpriv --reuid mailrook --regid mailrook --clear-groups --inh-caps +net_bind_service --ambient-caps +net_bind_service "$@"; }

# Otherwise each run of dpkg indexes all manual pages of the machine.
rm -f /var/lib/man-db/auto-update

# A systemd that only writes down what it is told.
rm -f /usr/sbin/policy-rc.d
mkdir -p /run/systemd/system
mv /bin/systemctl /bin/systemctl.real
cat >/bin/systemctl <<'END'
#!/bin/sh
case "$*" in
    *is-enabled* | *preset*) exec /bin/systemctl.real --root=/ "$@" ;;
    *is-failed*) exit 1 ;;
esac
echo "$*" >>/packages/told
END
chmod +x /bin/systemctl
was_told() { grep -q "$1" told; }

echo "== Installed beside another mail server"
dpkg -i mailrook_*.deb >said 2>&1 || { cat said; exit 1; }
check "it says what comes next" said "mailrook setup"
check "nothing is started without a configuration" fails was_told start
check "the service starts with the machine" systemctl is-enabled --quiet mailrook
check "the program is root's" is "$(stat -c '%U %a' /usr/bin/mailrook)" "root 755"
check "its user has no shell" is "$(getent passwd mailrook | cut -d: -f6-)" /var/lib/mailrook:/usr/sbin/nologin
check "programs may leave mail" is "$(stat -c '%U:%G %a' /var/spool/mailrook)" "mailrook:mailrook 3733"
check "there is a manual page for each command" test -e /usr/share/man/man1/mailrook-account-add.1.gz
check "licences are named" grep -q "GNU\|RocksDB" <(zcat /usr/share/doc/mailrook/licences.txt.gz)
check "Postfix stays" test -x /usr/sbin/postfix

echo "== Set up"
install -d /etc/mailrook/tls
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 2 -subj /CN=mail.example.test \
    -addext subjectAltName=DNS:mail.example.test -keyout /etc/mailrook/tls/privkey.pem -out /etc/mailrook/tls/fullchain.pem 2>/dev/null
chown mailrook /etc/mailrook/tls/privkey.pem
{
    echo 'hostname = "mail.example.test"'
    cat /etc/mailrook/mailrook.toml.example
    printf '[[tls.certificate]]\nchain = "tls/fullchain.pem"\nkey = "tls/privkey.pem"\n'
} >/etc/mailrook/mailrook.toml
check "the example is a right configuration" mailrook config check
install -d -o mailrook -g mailrook -m 0700 /var/lib/mailrook
MAILROOK__STORE__CREATE=true as_mailrook mailrook serve 2>/packages/log &
server=$!
for _ in $(seq 300); do mailrook status --ready >/dev/null 2>&1 && break; sleep 0.2; done
mailrook status --ready >/dev/null || { cat log; exit 1; }
mailrook domain add example.test >/dev/null
echo "correct horse" | mailrook account add alice@example.test --password-stdin

echo "== It takes the place of the other mail server"
dpkg -r postfix >/dev/null 2>&1
rm -f /etc/mailname
dpkg -i mailrook-mta_*.deb >said 2>&1 || { cat said; exit 1; }
check "/etc/mailname has the hostname" is "$(cat /etc/mailname)" mail.example.test
printf 'To: alice@example.test\nSubject: first mail\n\nhello\n' | setpriv --reuid nobody --regid nogroup --clear-groups sendmail -t
read_mail() {
    curl -s --cacert /etc/mailrook/tls/fullchain.pem --resolve mail.example.test:993:127.0.0.1 -u "alice@example.test:correct horse" \
        'imaps://mail.example.test/INBOX;MAILINDEX=1'
}
for _ in $(seq 300); do read_mail >mail && break; sleep 0.2; done
check "what a program sends arrives" grep -q "first mail" mail

echo "== Upgraded"
dpkg -i mailrook_*.deb >said 2>&1 || { cat said; exit 1; }
check "a server that runs is restarted, and no other started" was_told "try-restart mailrook.service"
check "the configuration is kept" grep -q mail.example.test /etc/mailrook/mailrook.toml
: >told
cp /etc/mailrook/mailrook.toml kept.toml
echo 'nonsense = 1' >>/etc/mailrook/mailrook.toml
dpkg -i mailrook_*.deb >said 2>&1 || { cat said; exit 1; }
check "a server that would not start again is left alone" fails was_told restart
check "it says why" said nonsense
cp kept.toml /etc/mailrook/mailrook.toml
: >told
dpkg -r mailrook-mta mailrook >said 2>&1 || { cat said; exit 1; }
bash -c "$INSTALL_COMMAND" </dev/null >said 2>&1 || { cat said; exit 1; }
check "one that was removed with its package is started" was_told " restart mailrook.service"
: >told

echo "== Removed"
dpkg -P mailrook-mta mailrook >said 2>&1 || { cat said; exit 1; }
check "the server was stopped" was_told "stop mailrook.service"
kill $server && wait $server || true
check "the program is gone" fails test -e /usr/bin/mailrook
check "mail is kept" test -d /var/lib/mailrook/store
check "it says what is kept" said "rm -r /var/lib/mailrook"
echo "all is well"
