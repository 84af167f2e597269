"""Mail through nodes that come and go. A node has `run`, `endpoint` and `recreate`."""

import base64
import imaplib
import itertools
import json
import smtplib
import ssl
import threading
import urllib.request

from sandbox import TIMEOUT_SECONDS, say, until

USERS = ["alice@example.test", "bob@example.test"]
TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
TLS.check_hostname, TLS.verify_mode = False, ssl.CERT_NONE
SERIALS = itertools.count()
# Messages that each node must acknowledge between two faults.
MESSAGES_PER_STEP = 3
# A connection to a removed container is neither accepted nor refused.
CONNECT_SECONDS = 10
# The kernel may pick a recent port, whose NAT entry still leads to a removed container.
SOURCE_PORTS = itertools.cycle(range(10000, 32000))


def send(node):
    """Sends a message to all users, and returns its body once it is acknowledged."""
    body = f"message {next(SERIALS)}\r\n" * 100
    source = ("", next(SOURCE_PORTS))
    smtp = smtplib.SMTP(*node.endpoint(25), "client.example.net", CONNECT_SECONDS, source)
    smtp.sock.settimeout(TIMEOUT_SECONDS)

    def expect_success(reply):
        if reply[0] != 250:
            raise smtplib.SMTPResponseException(*reply)

    try:
        expect_success(smtp.ehlo())
        expect_success(smtp.mail("sender@example.net"))
        for user in USERS:
            expect_success(smtp.rcpt(user))
        expect_success(smtp.data(f"From: sender@example.net\r\nSubject: test\r\n\r\n{body}"))
        return body
    finally:
        smtp.close()


def check_inboxes(node, passwords, bodies):
    for user, password in passwords.items():
        with imaplib.IMAP4_SSL(*node.endpoint(993), ssl_context=TLS, timeout=60) as imap:
            imap.login(user, password)
            imap.select()
            _, parts = imap.uid("FETCH", "1:*", "BODY.PEEK[TEXT]")
        stored = {part[1].decode() for part in parts if isinstance(part, tuple)}
        lost = [body.splitlines()[0] for body in bodies if body not in stored]
        assert not lost, f"{user} lacks {lost} at {node.endpoint(993)}"


def check_service(nodes, passwords, earlier=()):
    """Checks that each node accepts mail at the first attempt, and that all serve it."""
    bodies = [*earlier, *map(send, nodes)]
    for node in nodes:
        check_inboxes(node, passwords, bodies)


def check_sendmail(node, passwords):
    node.run("mailrook", "sendmail", *USERS, input="Subject: cron\n\nlocal mail\n")
    until(lambda: check_inboxes(node, passwords, ["local mail\r\n"]))


def check_attachment_search(node, passwords, origin):
    """Checks that the server can start the process that extracts text."""
    user = USERS[0]
    document = base64.b64encode(rb"{\rtf1 water{\b melon}}").decode()
    header = "MIME-Version: 1.0\nContent-Type: application/rtf\nContent-Transfer-Encoding: base64"
    node.run("mailrook", "sendmail", user, input=f"{header}\n\n{document}\n")
    credentials = base64.b64encode(f"{user}:{passwords[user]}".encode()).decode()
    headers = {"Authorization": f"Basic {credentials}", "Content-Type": "application/json"}

    def fetch(path, body=None):
        request = urllib.request.Request(origin + path, body and json.dumps(body).encode(), headers)
        with urllib.request.urlopen(request, timeout=TIMEOUT_SECONDS, context=TLS) as response:
            return json.load(response)

    using = ["urn:ietf:params:jmap:core", "urn:ietf:params:jmap:mail"]
    account = fetch("/.well-known/jmap")["primaryAccounts"][using[1]]
    query = ["Email/query", {"accountId": account, "filter": {"text": "watermelon"}}, "0"]

    def check():
        response = fetch("/jmap/api", {"using": using, "methodCalls": [query]})
        assert response["methodResponses"][0][1].get("ids"), response

    until(check)


def add_users(node):
    """Returns their passwords."""
    node.run("mailrook", "apply", "-", input='[[domain]]\nname = "example.test"\n')
    password = "a password for tests"
    for user in USERS:
        node.run("mailrook", "account", "add", user, "--password-stdin", input=password)
    return dict.fromkeys(USERS, password)


def trial_passwords(node):
    files = {user: "/etc/mailrook/secrets/" + user.split("@")[0] for user in USERS}
    passwords = {user: node.run("cat", file).strip() for user, file in files.items()}
    assert len(set(passwords.values())) == len(USERS), "users share a password"
    return passwords


class Sender(threading.Thread):
    """Keeps sending to one node, also while that is down."""

    def __init__(self, node):
        super().__init__(daemon=True)
        self.node, self.stopping = node, threading.Event()
        self.acknowledged, self.rejections, self.last_error = [], [], None
        self.start()

    def run(self):
        while not self.stopping.wait(0.1):
            try:
                self.acknowledged.append(send(self.node))
            except OSError as error:
                self.last_error = error
                if getattr(error, "smtp_code", 0) >= 500:
                    self.rejections.append(error)


def await_progress(senders):
    goals = {sender: len(sender.acknowledged) + MESSAGES_PER_STEP for sender in senders}

    def check():
        for sender, goal in goals.items():
            assert sender.rejections or len(sender.acknowledged) >= goal, sender.last_error

    until(check)
    say("every node accepts mail")


def check_rolling_update(nodes, passwords):
    """Under load, wipes the first node and then recreates each, waiting only for its health.

    Returns the bodies of the acknowledged messages.
    """
    senders = [Sender(node) for node in nodes]
    await_progress(senders)
    # The wiped node replaces its former self after this time.
    nodes[1].run("mailrook", "cluster", "set", "--heal-after", "5s")
    # After the wipe, the others stop first, so that the quorum depends on the rebuilt replicas.
    steps = [(0, True)] + [(index, False) for index in reversed(range(len(nodes)))]
    for index, wipe in steps:
        nodes[index].recreate(wipe)
        if wipe:
            nodes[1].run("mailrook", "cluster", "set", "--heal-after", "10m")
        say(f"{'wiped' if wipe else 'recreated'} node {index + 1}")
        await_progress(senders)
    for sender in senders:
        sender.stopping.set()
        sender.join()
        assert not sender.rejections, f"mail was rejected: {sender.rejections[:3]}"
    bodies = [body for sender in senders for body in sender.acknowledged]
    check_service(nodes, passwords, bodies)
    nodes[0].run("mailrook", "status", "--safe-to-stop", "--wait", "2m")
    say(f"every node serves all {len(bodies)} acknowledged messages")
    return bodies
