"""Mailman 3 receives list mail by LMTP, and sends through Mailrook."""

import configparser
import contextlib
import smtplib
import sqlite3
import unittest

import internet
import machine
import manual
import server
from internet import CAROL, UNKNOWN_USER, compose, parse, send
from machine import run, wait_for
from server import ALICE, BOB

PAGE = "outbound/mailman.md"
DOMAIN = "lists.example.org"
CONFIG = "/etc/mailman3/mailman.cfg"
DAVE, ERIN, OWNER = (f"{name}@example.net" for name in ("dave", "erin", "owner"))
LOCAL, REMOTE = [ALICE, BOB], [CAROL, DAVE, ERIN]
LISTS = {"team": LOCAL + REMOTE, "stale": [CAROL, UNKNOWN_USER], "club": [CAROL, DAVE]}
AS_LIST = {"user": "list", "group": "list"}


def configure_mailman():
    config = configparser.ConfigParser(interpolation=None, delimiters=[":"])
    config.read("/usr/share/mailman3/mailman.cfg.sample")
    config.read_string(manual.code(PAGE, "[mta]"))
    config["runner.bounces"] = {"sleep_time": "1s"}
    for unused in ("archive", "digest", "nntp", "rest", "retry", "task"):
        config[f"runner.{unused}"] = {"start": "no"}
    machine.mount_empty("/etc/mailman3")
    with open(CONFIG, "w") as file:
        config.write(file, space_around_delimiters=False)
    machine.mount_empty("/var/lib/mailman3")
    run("install", "-d", "-o", "list", "/var/lib/mailman3", "/var/log/mailman3", "/run/mailman3")


def bounce_scores(name):
    """Returns the members of a list with their scores, which no command shows."""
    query = """SELECT email, bounce_score FROM member JOIN address ON address.id = address_id
        WHERE list_id = ? AND role = 1"""
    path = "/var/lib/mailman3/data/mailman.db"
    with contextlib.closing(sqlite3.connect(path, machine.TIMEOUT_SECONDS)) as database:
        return dict(database.execute(query, [f"{name}.{DOMAIN}"]))


class Mailman(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        server.start(manual.code(PAGE, "list-manager") + '[filter]\ngreylist = "never"')
        configure_mailman()
        for name, members in LISTS.items():
            address, lines = f"{name}@{DOMAIN}", "\n".join(members)
            run("mailman", "create", "--owner", OWNER, address, **AS_LIST)
            run("mailman", "addmembers", "--no-welcome-msg", "-", address, input=lines, **AS_LIST)
        master = "/usr/lib/mailman3/bin/master"
        machine.start_daemon(master, "-C", CONFIG, address=("127.0.0.1", 8024), **AS_LIST)
        run("sh", "-ec", manual.code(PAGE, "backend add"))
        server.publish_records(DOMAIN)

    def test_post_reaches_five_members(self):
        for author, post in [(CAROL, send), (ALICE, server.submit)]:
            subject = f"Post by {author}"
            post(compose(author, f"team@{DOMAIN}", subject))
            for member in LOCAL:
                self.assertEqual(server.wait_for_mail(member, subject)["From"], author)
            for member in REMOTE:
                envelope = internet.wait_for_mail(member, subject)
                self.assertEqual(envelope.mail_from, f"team-bounces@{DOMAIN}")
                self.assertEqual(parse(envelope.content)["From"], author)
                self.assertEqual(internet.signers(envelope), {DOMAIN})
        self.assertEqual(bounce_scores("team"), dict.fromkeys(LISTS["team"], 0))

    def test_bounce_counts_against_its_member(self):
        send(compose(CAROL, f"stale@{DOMAIN}", "Anybody there"))
        internet.wait_for_mail(CAROL, "Anybody there")
        wait_for("a bounce score", lambda: bounce_scores("stale")[UNKNOWN_USER])
        self.assertEqual(bounce_scores("stale"), {CAROL: 0, UNKNOWN_USER: 1})

    def test_member_unsubscribes_by_mail(self):
        send(compose(DAVE, f"club-leave@{DOMAIN}", "Goodbye"))
        request = parse(internet.wait_for_mail(DAVE, "confirm").content)
        # The token is only in the subaddress.
        send(compose(DAVE, request["From"], "Yes"))
        internet.wait_for_mail(DAVE, "unsubscribed")
        wait_for("the removal", lambda: list(bounce_scores("club")) == [CAROL])

    def test_spam_waits_for_the_moderator(self):
        send(compose(ERIN, f"team@{DOMAIN}", "Lottery"), source=machine.FORGER)
        internet.wait_for_mail(OWNER, "requires approval")
        self.assertEqual(internet.received(DAVE, "Lottery"), [])

    def test_unknown_list_is_refused(self):
        with self.assertRaisesRegex(smtplib.SMTPRecipientsRefused, r"\(550, "):
            send(compose(CAROL, f"unknown@{DOMAIN}", "Unknown"))


machine.main()
