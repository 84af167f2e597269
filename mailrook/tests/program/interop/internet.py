"""The rest of the Internet: DNS, and the mail provider of example.net."""

import contextlib
import email
import email.message
import email.policy
import email.utils
import smtplib
import socket
import threading

import dkim
import dns.message
import dns.rcode
import dns.zone
from aiosmtpd.controller import Controller
from machine import FORGER, MAILROOK, POSTFIX, PROVIDER, TIMEOUT_SECONDS, wait_for

CAROL = "carol@example.net"
UNKNOWN_USER = "gone@example.net"
RECORDS = f"""
mail.example.org. A {MAILROOK}
postfix.example.org. A {POSTFIX}
example.net. MX 10 mx.example.net.
example.net. TXT "v=spf1 ip4:{PROVIDER} -all"
_dmarc.example.net. TXT "v=DMARC1; p=quarantine"
mx.example.net. A {PROVIDER}
1.100.51.198.in-addr.arpa. PTR mx.example.net.
forger.example. A {FORGER}
"""

nodes = {}
envelopes = []


def start():
    publish(RECORDS)
    listener = socket.socket(type=socket.SOCK_DGRAM)
    listener.bind(("127.0.0.1", 53))
    threading.Thread(target=serve_dns, args=[listener], daemon=True).start()
    Controller(
        Provider(), PROVIDER, 25, server_hostname="mx.example.net", ready_timeout=TIMEOUT_SECONDS
    ).start()


def publish(records):
    zone = dns.zone.from_text(f"$TTL 60\n{records}", ".", relativize=False, check_origin=False)
    for name, rdataset in zone.iterate_rdatasets():
        nodes.setdefault(name, {})[rdataset.rdtype] = zone.get_rrset(name, rdataset.rdtype)


def serve_dns(listener):
    while True:
        packet, client = listener.recvfrom(4096)
        response = dns.message.make_response(dns.message.from_wire(packet), True)
        question = response.question[0]
        if question.name not in nodes:
            response.set_rcode(dns.rcode.NXDOMAIN)
        elif rrset := nodes[question.name].get(question.rdtype):
            response.answer.append(rrset)
        listener.sendto(response.to_wire(), client)


class Provider:
    async def handle_RCPT(self, server, session, envelope, address, options):
        if address == UNKNOWN_USER:
            return "550 5.1.1 User unknown"
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(self, server, session, envelope):
        envelopes.append(envelope)
        return "250 OK"


def received(recipient, subject=""):
    """Returns the provider's envelopes for a recipient whose subject contains the text."""
    own = [envelope for envelope in envelopes if recipient in envelope.rcpt_tos]
    return [envelope for envelope in own if subject in parse(envelope.content)["Subject"]]


def wait_for_mail(recipient, subject):
    [envelope] = wait_for(f"{subject!r} at {recipient}", lambda: received(recipient, subject))
    return envelope


def signers(envelope):
    """Returns the domains of the valid DKIM signatures."""
    domains = set()
    for index, _ in enumerate(parse(envelope.content).get_all("DKIM-Signature", [])):
        verifier = dkim.DKIM(envelope.content, timeout=TIMEOUT_SECONDS)
        with contextlib.suppress(dkim.ValidationError):
            if verifier.verify(index):
                domains.add(verifier.domain.decode())
    return domains


def parse(octets):
    return email.message_from_bytes(octets, policy=email.policy.SMTP)


def compose(author, recipients, subject, body="See you at noon."):
    message = email.message.EmailMessage(email.policy.SMTP)
    message["From"], message["To"], message["Subject"] = author, recipients, subject
    message["Date"] = email.utils.formatdate()
    message["Message-ID"] = email.utils.make_msgid(domain=author.split("@")[1])
    message.set_content(body)
    return message


def send(message, host=MAILROOK, source=PROVIDER, sender=None):
    helo = "forger.example" if source == FORGER else "mx.example.net"
    with smtplib.SMTP(host, 25, helo, TIMEOUT_SECONDS, (source, 0)) as client:
        refused = client.send_message(message, sender)
    assert not refused, refused
