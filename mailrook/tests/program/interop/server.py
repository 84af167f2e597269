"""Mailrook as the mail server of example.org."""

import functools
import imaplib
import json
import smtplib
import subprocess

import internet
from machine import MAILROOK, PROVIDER, TIMEOUT_SECONDS, run, start_daemon, wait_for, write

ADMIN, ALICE, BOB = (f"{name}@example.org" for name in ("admin", "alice", "bob"))
PASSWORD = "correct horse battery"
# The route is needed because the provider's address is also one of this machine.
CONFIG = f"""
hostname = "mail.example.org"
data_dir = "/run/mailrook"
user = "nobody"
dns.dnssec = "off"
listen.smtp = ["{MAILROOK}:25", "127.0.0.1:25"]
listen.pop3 = []
tls.certificate = [{{ chain = "/run/chain.pem", key = "/run/key.pem" }}]
store = {{ create = true, shards = 1, disk_reserve = "0B" }}
[[outgoing.route]]
domain = "*"
host = "{PROVIDER}"
port = 25
"""
LOOPBACK_CLIENT = """
[[smtp_client]]
preset = "gateway"
networks = ["127.0.0.0/8"]
hooks = false
gateway = false
senders_authenticated = true
"""
CREATE_CERTIFICATE = """
openssl ecparam -name prime256v1 -genkey -noout >key.pem
openssl req -x509 -key key.pem -subj /CN=mail -addext subjectAltName=DNS:mail.example.org >chain.pem
"""


def start(recipe=""):
    internet.start()
    run("sh", "-ec", CREATE_CERTIFICATE)
    write("/etc/mailrook/mailrook.toml", CONFIG + recipe + LOOPBACK_CLIENT)
    start_daemon("mailrook", "serve", address="/run/mailrook/admin.sock")
    wait_for("the server", is_ready)
    run("mailrook", "domain", "add", "example.org")
    publish_records("example.org")
    # The oldest account is the postmaster.
    for account in (ADMIN, ALICE, BOB):
        run("mailrook", "account", "add", account, "--password-stdin", input=PASSWORD)


def is_ready():
    return subprocess.run(["mailrook", "session", "list"], capture_output=True).returncode == 0


def publish_records(domain):
    internet.publish(run("mailrook", "domain", "dns", domain))


def submit(message):
    with smtplib.SMTP(MAILROOK, 587, "laptop.example.org", TIMEOUT_SECONDS) as client:
        client.starttls()
        client.login(message["From"], PASSWORD)
        refused = client.send_message(message)
    assert not refused, refused


def jobs(*options):
    return json.loads(run("mailrook", "queue", "list", "--json", *options))["queued"]


@functools.cache
def imap_session(account):
    session = imaplib.IMAP4_SSL("127.0.0.1", timeout=TIMEOUT_SECONDS)
    session.login(account, PASSWORD)
    return session


def stored(account, subject=""):
    """Returns the mailbox and content of each message whose subject contains the text."""
    session, copies = imap_session(account), []
    for mailbox in ("INBOX", "Junk"):
        status, [count] = session.select(mailbox)
        assert status == "OK", count
        for number in range(1, int(count) + 1):
            _, [(_, octets), *_] = session.fetch(str(number), "BODY.PEEK[]")
            copies.append((mailbox, internet.parse(octets)))
    return [(mailbox, message) for mailbox, message in copies if subject in message["Subject"]]


def wait_for_mail(account, subject, mailbox="INBOX"):
    [(actual, message)] = wait_for(f"{subject!r} at {account}", lambda: stored(account, subject))
    assert actual == mailbox, f"in {actual} instead of {mailbox}:\n{message}"
    return message
