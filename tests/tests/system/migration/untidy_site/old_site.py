"""An untidy Postfix and Dovecot site on loopback, and a relay host that stands for the Internet."""

import imaplib
import re
import socket
import socketserver
import subprocess
import threading
import time
from contextlib import contextmanager

PASSWORD = "old-secret"
# Dave shares no folders. Eve has left.
USERS = ["alice", "bob", "office", "dave", "eve"]

POSTFIX_TABLES = {
    "mailboxes": "".join(f"{user}@site.test OK\n" for user in USERS),
    "virtual": """\
info@site.test        alice@site.test,
                      bob@site.test
Sales@site.test       info@site.test agent@remote.test
a.smith@site.test     alice
postmaster@site.test  office@site.test
abuse@site.test       root@localhost
eve@site.test         dave@site.test, eve@remote.test
dave@site.test        dave@site.test, dave@remote.test
@former.test          @site.test
@shop.test            office@site.test
""",
    "aliases": "root: office@site.test\n",
    "senders": "".join(f"{user}@site.test {user}@site.test\n" for user in USERS)
    + "info@site.test alice@site.test, bob@site.test\na.smith@site.test alice@site.test\n",
}

SCRIPTS = {
    "alice": """require ["fileinto", "include"];
include :global "lists";
if header :contains "subject" "order" { fileinto "Shared.office.Orders"; }
if header :contains "subject" "news" { fileinto "Public.News"; }
if header :contains "subject" "office" { fileinto "INBOX.Büro"; }
""",
    "bob": """require ["fileinto", "mailbox"];
if header :contains "subject" "order" { fileinto :create "Shared.office.Orders"; }
""",
}
SITE_SCRIPTS = {
    "lists": 'if header :contains "subject" "rust" { fileinto "INBOX.Lists.Rust"; }',
    "before": 'if header :contains "subject" "advert" { fileinto "INBOX.Junk"; stop; }',
}
PUBLIC_ACL = """\
user=office@site.test lrwstipekxa
user=alice@site.test lrwsip
user=bob@site.test lrs
"""
IMAP_SETUP = {
    "office": [
        "CREATE INBOX.Orders",
        "SETACL INBOX.Orders alice@site.test lrwstipe",
        "SETACL INBOX.Orders bob@site.test lrsip",
    ],
    "alice": [
        "CREATE INBOX.Lists",
        "CREATE INBOX.Lists.Rust",
        "CREATE INBOX.B&APw-ro",
        "SUBSCRIBE INBOX",
        "SUBSCRIBE INBOX.Lists.Rust",
        "SUBSCRIBE Shared.office.Orders",
        "SUBSCRIBE Public.News",
    ],
    "bob": ["SUBSCRIBE Public.News"],
}

MAIN_CF = """\
compatibility_level = 3.6
queue_directory = {root}/queue
data_directory = {root}/lib
maillog_file = {root}/postfix.log
maillog_file_prefixes = {root}
myhostname = old.site.test
myorigin = site.test
mydestination = localhost
inet_interfaces = 127.0.0.1
inet_protocols = ipv4
smtp_dns_support_level = disabled
smtpd_peername_lookup = no
smtpd_error_sleep_time = 0
relayhost = [127.0.0.1]:{relay}
alias_maps = hash:{root}/postfix/aliases
virtual_mailbox_domains = site.test
virtual_mailbox_maps = texthash:{root}/postfix/mailboxes
virtual_alias_domains = former.test shop.test
virtual_alias_maps = texthash:{root}/postfix/virtual
virtual_transport = lmtp:inet:[127.0.0.1]:{lmtp}
smtpd_sasl_auth_enable = yes
smtpd_sasl_type = dovecot
smtpd_sasl_path = {root}/run/auth-postfix
smtpd_sender_login_maps = texthash:{root}/postfix/senders
smtpd_sender_restrictions = reject_authenticated_sender_login_mismatch
smtpd_relay_restrictions = permit_sasl_authenticated, reject_unauth_destination
"""
MASTER_CF = """\
{smtp} inet n - n - - smtpd
cleanup unix n - n - 0 cleanup
qmgr unix n - n 300 1 qmgr
rewrite unix - - n - - trivial-rewrite
bounce unix - - n - 0 bounce
defer unix - - n - 0 bounce
proxymap unix - - n - - proxymap
smtp unix - - n - - smtp
lmtp unix - - n - - lmtp
local unix - n n - - local
anvil unix - - n - 1 anvil
scache unix - - n - 1 scache
postlog unix-dgram n - n - 1 postlogd
"""
DOVECOT_CONF = """\
base_dir = {root}/run
state_dir = {root}/state
log_path = {root}/dovecot.log
postmaster_address = postmaster@site.test
protocols = imap lmtp sieve
listen = 127.0.0.1
ssl = no
login_trusted_networks = 127.0.0.0/8
mail_location = maildir:~/Maildir
first_valid_uid = 8
mail_fsync = never
mail_plugins = acl
passdb {{
  driver = passwd-file
  args = {root}/dovecot/master-users
  master = yes
}}
passdb {{
  driver = passwd-file
  args = {root}/dovecot/users
}}
userdb {{
  driver = passwd-file
  args = {root}/dovecot/users
  default_fields = uid=mail gid=mail home={root}/mail/%n
}}
namespace inbox {{
  inbox = yes
  prefix = INBOX.
  separator = .
{special_use}}}
namespace shared {{
  type = shared
  prefix = Shared.%%n.
  separator = .
  location = maildir:%%h/Maildir
  subscriptions = no
  list = children
}}
namespace public {{
  type = public
  prefix = Public.
  separator = .
  location = maildir:{root}/mail/public
  subscriptions = no
  list = children
}}
namespace subscriptions {{
  separator = .
  hidden = yes
  list = no
  location = maildir:~/subscriptions
}}
plugin {{
  acl = vfile
  acl_user = %u
  acl_shared_dict = file:{root}/mail/shared-mailboxes
  sieve = file:~/sieve;active=~/.dovecot.sieve
  sieve_global = {root}/mail/global
  sieve_before = {root}/mail/global/before.sieve
}}
protocol imap {{
  mail_plugins = acl imap_acl
}}
protocol lmtp {{
  mail_plugins = acl sieve
}}
service auth {{
  unix_listener auth-userdb {{
    user = mail
  }}
  unix_listener auth-postfix {{
    user = postfix
  }}
}}
service imap-login {{
  inet_listener imap {{
    port = {imap}
  }}
}}
service managesieve-login {{
  inet_listener sieve {{
    port = {sieve}
  }}
}}
service lmtp {{
  inet_listener lmtp {{
    port = {lmtp}
  }}
}}
"""


def wait_until(what, is_done):
    deadline = time.monotonic() + 120
    while not is_done():
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.1)


def log_in(port, user):
    imap = imaplib.IMAP4("127.0.0.1", port, timeout=120)
    imap.login(f"{user}@site.test", PASSWORD)
    return imap


@contextmanager
def running(command, **options):
    process = subprocess.Popen(command, stdin=subprocess.DEVNULL, **options)
    try:
        yield process
    finally:
        process.terminate()
        process.wait()


class RelaySession(socketserver.StreamRequestHandler):
    def handle(self):
        self.wfile.write(b"220 relay.test\r\n")
        recipients = []
        for line in self.rfile:
            if line.startswith(b"RCPT"):
                recipients += re.findall("<(.*?)>", line.decode())
            elif line.startswith(b"DATA"):
                self.wfile.write(b"354 go ahead\r\n")
                while (line := self.rfile.readline()) not in (b".\r\n", b""):
                    if line.startswith(b"Subject: "):
                        subject = line[9:].decode().strip()
                        self.server.received += [(subject, to) for to in recipients]
                        recipients = []
            self.wfile.write(b"221 bye\r\n" if line.startswith(b"QUIT") else b"250 ok\r\n")


def start_relay(port):
    """Starts the relay host. Returns its growing list of (subject, recipient)."""
    socketserver.ThreadingTCPServer.allow_reuse_address = True
    server = socketserver.ThreadingTCPServer(("127.0.0.1", port), RelaySession)
    server.daemon_threads, server.received = True, []
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server.received


def configure(root, ports):
    special_use = "".join(
        f"  mailbox {name} {{\n    special_use = \\{name}\n    auto = subscribe\n  }}\n"
        for name in ["Archive", "Drafts", "Junk", "Sent", "Trash"]
    )
    digest = subprocess.check_output(["openssl", "passwd", "-6", PASSWORD], text=True).strip()
    files = {
        "postfix/main.cf": MAIN_CF.format(root=root, **ports),
        "postfix/master.cf": MASTER_CF.format(**ports),
        "dovecot/dovecot.conf": DOVECOT_CONF.format(root=root, special_use=special_use, **ports),
        "dovecot/users": "".join(f"{user}@site.test:{digest}::::::\n" for user in USERS),
        "dovecot/master-users": f"master:{digest}\n",
        "mail/public/.News/dovecot-acl": PUBLIC_ACL,
    }
    files |= {f"postfix/{name}": text for name, text in POSTFIX_TABLES.items()}
    files |= {f"mail/{user}/sieve/rules.sieve": text for user, text in SCRIPTS.items()}
    for name, text in SITE_SCRIPTS.items():
        files[f"mail/global/{name}.sieve"] = f'require "fileinto";\n{text}\n'
    root.chmod(0o755)
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text, encoding="utf-8")
    for user in SCRIPTS:
        (root / "mail" / user / ".dovecot.sieve").symlink_to("sieve/rules.sieve")
    for name in ["queue", "lib", "mail/public/.News/cur"]:
        (root / name).mkdir()
    for command in [
        ["chown", "-R", "mail:mail", root / "mail"],
        ["chown", "postfix", root / "lib"],
        ["/usr/sbin/postalias", "-c", root / "postfix", root / "postfix/aliases"],
        ["/usr/sbin/postfix", "-c", root / "postfix", "check"],
    ]:
        subprocess.run(command, check=True)


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@contextmanager
def old_site(root, ports):
    """Runs Postfix and Dovecot, with the users' folders in place."""
    configure(root, ports)
    dovecot = ["/usr/sbin/dovecot", "-F", "-c", root / "dovecot/dovecot.conf"]
    postfix = ["/usr/lib/postfix/sbin/master", "-d", "-c", root / "postfix"]
    with (
        open(root / "start.log", "w") as log,
        running(dovecot, stdout=log, stderr=log),
        running(postfix, stdout=log, stderr=log),
    ):
        wait_until("the old servers", lambda: all(map(is_listening, ports.values())))
        for user, commands in IMAP_SETUP.items():
            with log_in(ports["imap"], user) as imap:
                for command in commands:
                    status, text = imap.xatom(*command.split())
                    assert status == "OK", (command, text)
        yield
