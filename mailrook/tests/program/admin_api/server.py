"""A one-node cluster in the current directory, with records for requests to refer to."""

import base64
import smtplib
import socket
import subprocess
import threading
import time
from pathlib import Path

import requests

URL = "http://127.0.0.1:8080"
DOMAIN = "example.test"
ANN, BOB, ALIAS = (f"{name}@{DOMAIN}" for name in ("ann", "bob", "team"))
PASSWORD = "correct horse battery"
SCRIPT = base64.b64encode(b"keep;").decode()
TIMEOUT_SECONDS = 120

CONFIG = """
hostname = "mail.example.test"
data_dir = "data"
user = "nobody"
admin.listen = ["127.0.0.1:8080"]
cluster = { listen = ["127.0.0.1:7424"], name = "main" }
dns.servers = ["127.0.0.1:5353"]
outgoing.send = false
store = { shards = 2, disk_reserve = "0B" }
[[smtp_client]]
preset = "gateway"
networks = ["127.0.0.1"]
hooks = false
gateway = false
senders_authenticated = true
[listen]
smtp = ["127.0.0.1:2525"]
submission = []
submissions = []
imap = []
imaps = []
pop3 = []
pop3s = []
http = []
"""

RECORDS = [
    ("domain-add", {"domain": DOMAIN, "without_keys": True}),
    ("account-add", {"address": ANN}),
    ("account-add", {"address": BOB}),
    ("account-enable", {"address": ANN, "enabled": True}),
    ("alias-add", {"address": ALIAS, "targets": [ANN, "someone@remote.test"]}),
    ("sieve-put", {"owner": ANN, "name": "main", "script": SCRIPT}),
    ("dkim-create", {"domain": DOMAIN, "algorithms": ["ed25519"], "selector": "main"}),
]


class Server:
    def __init__(self, program):
        interfaces = [name for _, name in socket.if_nameindex()]
        assert interfaces == ["lo"], f"needs an empty network namespace, but found {interfaces}"
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        threading.Thread(target=refuse_dns_queries, daemon=True).start()
        Path().chmod(0o755)
        Path("mailrook.toml").write_text(CONFIG)
        command = [program, "--config", "mailrook.toml"]
        subprocess.run([*command, "cluster", "init"], check=True)
        with open("log", "w") as log:
            self.process = subprocess.Popen([*command, "serve"], stderr=log)
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while subprocess.run([*command, "session", "list"], capture_output=True).returncode:
            assert self.process.poll() is None and time.monotonic() < deadline, self.log()
            time.sleep(0.1)
        self.session = requests.Session()
        self.session.trust_env = False
        self.headers = {"Authorization": f"Bearer {Path('data/admin.token').read_text()}"}

    def request(self, method, path, body=None, headers=None):
        headers = self.headers if headers is None else headers
        return self.session.request(
            method, URL + path, json=body, headers=headers, timeout=TIMEOUT_SECONDS
        )

    def add_records(self):
        """Adds the records that are missing; the server refuses the others."""
        for operation, body in RECORDS:
            self.request("POST", f"/v1/commands/{operation}", body)

    def send_mail(self):
        """Sends a message to a local and a remote recipient, and returns the queued job's id."""
        with smtplib.SMTP("127.0.0.1", 2525, "client.test", TIMEOUT_SECONDS) as client:
            client.sendmail(BOB, [ALIAS], f"From: {BOB}\r\nSubject: main\r\n\r\nHello\r\n")
        return self.request("POST", "/v1/commands/queue-list").json()["queued"][0]["id"]

    def log(self):
        return Path("log").read_text(errors="replace")


def refuse_dns_queries():
    """Answers REFUSED (RFC 1035 §4.1.1). At a closed port, each lookup would time out."""
    listener = socket.socket(type=socket.SOCK_DGRAM)
    listener.bind(("127.0.0.1", 5353))
    while True:
        query, client = listener.recvfrom(4096)
        listener.sendto(query[:2] + b"\x81\x85" + query[4:], client)
