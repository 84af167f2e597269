"""Postfix receives the site's mail, tags spam, and passes it on."""

import smtplib
import unittest

import internet
import machine
import manual
import postfix
import server
from internet import CAROL, compose, send
from machine import FORGER, POSTFIX, PROVIDER
from server import ALICE

PAGE = "inbound/gateways.md"
TEAM, DAVE = "team@example.org", "dave@example.net"
MAIN_CF = """
header_checks = regexp:{ {/^Subject: Lottery/ PREPEND X-Spam-Flag: YES} }
address_verify_poll_delay = 1s
address_verify_poll_count = 60
"""


class Gateway(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        server.start(manual.code(PAGE, 'preset = "gateway"'))
        machine.run("mailrook", "alias", "add", TEAM, ALICE, DAVE)
        postfix.start(manual.code(PAGE, "relay_domains") + MAIN_CF)

    def test_original_client_is_authenticated(self):
        send(compose(CAROL, TEAM, "Genuine"), POSTFIX)
        message = server.wait_for_mail(ALICE, "Genuine")
        self.assertIn(f"client={PROVIDER}", message.get("X-Spam-Status", ""))
        self.assertRegex(message["Authentication-Results"], "spf=pass")
        self.assertRegex(internet.wait_for_mail(DAVE, "Genuine").mail_from, "^SRS0=")

    def test_senders_own_received_header_is_ignored(self):
        message = compose(CAROL, TEAM, "Forged")
        hop = f"from mx.example.net (mx.example.net [{PROVIDER}]) by postfix.example.org (Postfix)"
        message["Received"] = f"{hop}; {message['Date']}"
        send(message, POSTFIX, FORGER)
        message = server.wait_for_mail(ALICE, "Forged", "Junk")
        self.assertIn(f"client={FORGER}", message["X-Spam-Status"])
        self.assertRegex(message["Authentication-Results"], "spf=fail")

    def test_tagged_spam_is_filed_and_not_forwarded(self):
        sender = "lottery@example.net"
        send(compose(sender, TEAM, "Lottery"), POSTFIX)
        server.wait_for_mail(ALICE, "Lottery", "Junk")
        machine.wait_for(
            "the remote copy's hold",
            lambda: "lottery" in str(server.jobs("--reason", "rule", "--recipient", DAVE)),
        )
        self.assertEqual(internet.received(DAVE, "Lottery") + internet.received(sender), [])

    def test_gateway_refuses_unknown_recipients(self):
        with self.assertRaisesRegex(smtplib.SMTPRecipientsRefused, "550 5.1.1"):
            send(compose(CAROL, "nobody.here@example.org", "Unknown"), POSTFIX)

    def test_gateway_cannot_relay(self):
        with self.assertRaisesRegex(smtplib.SMTPRecipientsRefused, "5.7.1"):
            send(compose(ALICE, DAVE, "Relayed"), source=POSTFIX)


machine.main()
