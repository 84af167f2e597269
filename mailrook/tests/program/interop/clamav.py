"""clamav-milter scans mail. Its only signature matches a harmless text."""

import os
import smtplib
import unittest
from pathlib import Path

import internet
import machine
import manual
import server
from internet import CAROL, compose
from server import ALICE, BOB

CLIENTS = Path(os.environ.get("MAILROOK_CLIENTS_DIR", Path.home() / ".cache/mailrook/clients"))
PROGRAMS = CLIENTS.resolve() / "clamav/usr/sbin"
SAMPLE = b"Mailrook's tests treat this sentence as a virus."
CLAMD_SOCKET, MILTER_SOCKET = "/run/clamav/clamd.ctl", "/run/clamav/clamav-milter.ctl"
COMMON_CONF = "Foreground yes\nTemporaryDirectory /run/clamav\n"
CLAMD_CONF = f"LocalSocket {CLAMD_SOCKET}\nDatabaseDirectory /run/clamav/database\n"
# Debian's defaults.
MILTER_CONF = f"""
MilterSocket {MILTER_SOCKET}
MilterSocketMode 666
ClamdSocket unix:{CLAMD_SOCKET}
OnInfected Quarantine
OnFail Defer
AddHeader Replace
"""


def start_daemon(name, config, address):
    path = f"/etc/clamav/{name}.conf"
    machine.write(path, COMMON_CONF + config)
    return machine.start_daemon(PROGRAMS / name, "--config-file", path, address=address)


def infected(*fields):
    message = compose(*fields)
    message.add_attachment(SAMPLE, "application", "octet-stream", filename="sample.bin")
    return message


class ClamAv(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        machine.write("/run/clamav/database/own.ndb", f"Mailrook.Sample:0:*:{SAMPLE.hex()}\n")
        start_daemon("clamd", CLAMD_CONF, CLAMD_SOCKET)
        cls.milter = start_daemon("clamav-milter", MILTER_CONF, MILTER_SOCKET)
        hooks = manual.code("inbound/milters.md", "clamav-milter").split("\n\n")
        server.start(next(hook for hook in hooks if "clamav-milter" in hook))

    def held_job(self, sender, recipient):
        [job] = server.jobs("--reason", "rule", "--sender", sender, "--recipient", recipient)
        self.assertIn("quarantined by clamav-milter", job["hold"]["detail"])
        return job["id"]

    def test_clean_mail_passes(self):
        internet.send(compose(CAROL, ALICE, "Clean"))
        self.assertEqual(server.wait_for_mail(ALICE, "Clean")["X-Virus-Status"], "Clean")
        server.submit(compose(ALICE, CAROL, "Clean"))
        envelope = internet.wait_for_mail(CAROL, "Clean")
        self.assertEqual(internet.parse(envelope.content)["X-Virus-Status"], "Clean")
        self.assertEqual(internet.signers(envelope), {"example.org"})

    def test_inbound_virus_is_held_until_released(self):
        internet.send(infected(CAROL, [ALICE, BOB], "Inbound"))
        job = self.held_job(CAROL, ALICE)
        self.assertEqual(server.stored(ALICE, "Inbound"), [])
        machine.run("mailrook", "queue", "release", job, "--recipient", ALICE, "--yes")
        self.assertIn("Mailrook.Sample", server.wait_for_mail(ALICE, "Inbound")["X-Virus-Status"])
        self.held_job(CAROL, BOB)
        self.assertEqual(server.stored(BOB, "Inbound"), [])

    def test_submitted_virus_is_held(self):
        server.submit(infected(ALICE, [BOB, CAROL], "Submitted"))
        self.held_job(ALICE, BOB)
        self.held_job(ALICE, CAROL)
        self.assertEqual(server.stored(BOB, "Submitted"), [])
        self.assertEqual(internet.received(CAROL, "Submitted"), [])

    # Tests run in alphabetical order, and this one must be the last.
    def test_without_the_milter_mail_is_deferred(self):
        self.milter.kill()
        self.milter.wait()
        with self.assertRaisesRegex(smtplib.SMTPException, r"\(451, "):
            internet.send(compose(CAROL, ALICE, "Unscanned"))


machine.main()
