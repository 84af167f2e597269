"""fetchmail empties a mailbox at another provider into a local account."""

import os
import socketserver
import threading
import unittest

import machine
import manual
import server
from internet import CAROL, compose
from machine import PROVIDER
from server import ADMIN, ALICE, BOB

POLL = f'poll {PROVIDER} protocol pop3 auth password user "alice" password "secret" sslproto ""'
BODY = "Before the dot\r\n.\r\nAfter the dot\r\n"
# Envelope sender and author, by subject.
MAIL = {
    "Stranger": (CAROL, CAROL),
    "Colleague": (BOB, BOB),
    "List": ("team-bounces+alice=example.net@lists.example.net", CAROL),
    "Bounce": ("", "mailer-daemon@example.net"),
}

maildrop = {}


class Pop3(socketserver.StreamRequestHandler):
    """The part of RFC 1939 that fetchmail needs."""

    def handle(self):
        self.wfile.write(b"+OK\r\n")
        for line in self.rfile:
            match line.decode().split():
                case ["USER" | "PASS" | "QUIT", *_]:
                    reply = "+OK"
                case ["STAT"]:
                    reply = f"+OK {len(maildrop)} {sum(map(len, maildrop.values()))}"
                case ["LIST", number]:
                    reply = f"+OK {number} {len(maildrop[number])}"
                case ["RETR", number]:
                    reply = "+OK\r\n" + maildrop[number].replace("\n.", "\n..") + "."
                case ["DELE", number]:
                    del maildrop[number]
                    reply = "+OK"
                case _:
                    reply = "-ERR"
            self.wfile.write(f"{reply}\r\n".encode())


class Fetchmail(unittest.TestCase):
    def test_every_deleted_message_reaches_the_account(self):
        entry = manual.code("outbound/devices.md", '["fetchmail"]')
        server.start(entry.replace("fetchmail", str(os.getuid())))
        for number, (subject, (sender, author)) in enumerate(MAIL.items(), 1):
            message = compose(author, "alice@example.net", subject, BODY)
            trace = f"Return-Path: <{sender}>\r\nDelivered-To: alice@example.net\r\n"
            maildrop[str(number)] = trace + message.as_string()
        provider = socketserver.TCPServer((PROVIDER, 110), Pop3)
        threading.Thread(target=provider.serve_forever, daemon=True).start()
        machine.write("fetchmailrc", f"{POLL} {manual.code('outbound/devices.md', 'mda ')}\n")
        os.chmod("fetchmailrc", 0o600)

        machine.run("fetchmail", "--all", "--nosyslog", "--fetchmailrc", "fetchmailrc")

        self.assertEqual(maildrop, {})
        for subject, (_, author) in MAIL.items():
            with self.subTest(subject):
                message = server.wait_for_mail(ALICE, subject)
                self.assertEqual((message["From"], message.get_content()), (author, BODY))
        self.assertEqual(server.stored(ADMIN), [])


machine.main()
