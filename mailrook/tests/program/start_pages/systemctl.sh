#!/bin/bash
# Stands in for systemd on a test machine. It checks the unit and runs its ExecStart, but applies no sandbox.
set -eu
unit=/etc/systemd/system/mailrook.service

# The server holds this lock while it runs.
is_active() { ! flock --nonblock /run/server.lock true; }

start() {
    if is_active; then return; fi
    read -ra command < <(sed -n 's/^ExecStart=//p' $unit)
    install -d -o mailrook -g mailrook -m 700 /var/lib/mailrook /run/mailrook
    install -d -o mailrook -g mailrook -m 3733 /var/spool/mailrook
    {
        flock 9
        setsid setpriv --reuid mailrook --regid mailrook --clear-groups --inh-caps +net_bind_service \
            --ambient-caps +net_bind_service "${command[@]}" </dev/null &>>/run/server.log &
        echo $! >/run/server.pid
    } 9>/run/server.lock
    until mailrook status --ready &>/dev/null; do
        is_active
        sleep 0.2
    done
}

stop() {
    if is_active; then kill "$(</run/server.pid)"; fi
    flock /run/server.lock true
}

arguments=$*
case ${arguments%.service} in
    daemon-reload) if systemd-analyze verify --man=no $unit 2>&1 | grep mailrook >&2; then exit 1; fi ;;
    "cat mailrook") cat $unit ;;
    "enable mailrook" | "reset-failed mailrook") ;;
    "show --property=ActiveState --value mailrook") if is_active; then echo active; else echo inactive; fi ;;
    "start mailrook") start ;;
    "stop mailrook") stop ;;
    "restart mailrook") stop; start ;;
    *) echo "the test's systemctl does not implement: $*" >&2; exit 1 ;;
esac
