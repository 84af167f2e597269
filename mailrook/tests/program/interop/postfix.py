"""Debian's Postfix, on a host next to Mailrook."""

import shutil

from machine import POSTFIX, run, start_daemon, write

MAIN_CF = f"""
compatibility_level = 3.6
myhostname = postfix.example.org
mydestination =
mynetworks = {POSTFIX}
inet_interfaces = {POSTFIX}
inet_protocols = ipv4
alias_maps =
data_directory = /run/postfix
maillog_file = /var/log/postfix.log
smtp_tls_security_level = may
in_flow_delay = 0
"""
QUEUES = "active bounce corrupt defer deferred flush hold incoming maildrop private public trace"


def start(recipe):
    write("/etc/postfix/main.cf", f"{MAIN_CF}{recipe}\n")
    shutil.copy("/usr/share/postfix/master.cf.dist", "/etc/postfix/master.cf")
    # Postfix waits for a configuration file that has just changed.
    run("touch", "-d", "1 minute ago", "/etc/postfix/main.cf", "/etc/postfix/master.cf")
    run("postconf", "-F", "*/*/chroot = n")
    run("install", "-d", "/var/spool/postfix/pid")
    run("install", "-d", "-o", "postfix", "/run/postfix", *QUEUES.split(), cwd="/var/spool/postfix")
    start_daemon("/usr/lib/postfix/sbin/master", address=(POSTFIX, 25))
