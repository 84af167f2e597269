"""Postfix uses Mailrook as its relay host."""

import unittest

import internet
import machine
import manual
import postfix
import server
from internet import CAROL, UNKNOWN_USER, compose, signers
from machine import POSTFIX
from server import ALICE, BOB

PAGE = "outbound/smtp-clients.md"
DAVE = "dave@example.net"
MAIN_CF = f"""
virtual_alias_maps = inline:{{ dave@postfix.example.org={DAVE} }}
transport_maps = inline:{{ left@postfix.example.org=error:moved }}
smtpd_reject_unlisted_recipient = no
"""


def send(author, recipient, subject):
    internet.send(compose(author, recipient, subject), POSTFIX, POSTFIX)


class ClientMta(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        server.start(manual.code(PAGE, 'preset = "mta"'))
        postfix.start(manual.code(PAGE, "relayhost") + MAIN_CF)

    def test_own_domain_is_signed(self):
        send(ALICE, CAROL, "Own")
        self.assertEqual(signers(internet.wait_for_mail(CAROL, "Own")), {"example.org"})

    def test_another_hosted_domain_is_not_signed(self):
        machine.run("mailrook", "domain", "add", "example.com")
        send("boss@example.com", CAROL, "Other")
        self.assertNotIn(b"DKIM-Signature", internet.wait_for_mail(CAROL, "Other").content)

    def test_forward_is_relayed_unsigned(self):
        send(CAROL, "dave@postfix.example.org", "Forward")
        self.assertNotIn(b"DKIM-Signature", internet.wait_for_mail(DAVE, "Forward").content)

    def test_external_mail_reaches_a_local_user(self):
        send(CAROL, ALICE, "External")
        self.assertEqual(server.wait_for_mail(ALICE, "External")["From"], CAROL)

    def test_bounce_from_postfix_is_relayed(self):
        send(DAVE, "left@postfix.example.org", "Moved")
        self.assertEqual(internet.wait_for_mail(DAVE, "Undelivered").mail_from, "<>")

    def test_failure_bounces_to_the_sender(self):
        send(BOB, UNKNOWN_USER, "Failure")
        self.assertIn("550 5.1.1 User unknown", str(server.wait_for_mail(BOB, "")))


machine.main()
