"""Records every answer that a user or sender gets from a site, as a dictionary by question."""

import re
import smtplib

from old_site import PASSWORD, USERS, log_in

# Topic and recipient of each test message, with the number of its copies.
MESSAGES = {
    ("hello", "alice@site.test"): 1,
    ("hello", "A.Smith@site.test"): 1,
    ("hello", "info@site.test"): 2,
    ("hello", "sales@site.test"): 3,
    ("hello", "postmaster@site.test"): 1,
    ("hello", "abuse@site.test"): 1,
    ("hello", "dave@site.test"): 2,
    ("hello", "eve@site.test"): 3,
    ("hello", "bob@former.test"): 1,
    ("hello", "info@former.test"): 2,
    ("hello", "anything@shop.test"): 1,
    ("hello", "nobody@site.test"): 0,
    ("hello", "stranger@remote.test"): 0,
    # Three users see each shared or public folder.
    ("order", "alice@site.test"): 3,
    ("order", "bob@site.test"): 3,
    ("news", "alice@site.test"): 3,
    ("office", "alice@site.test"): 1,
    ("rust", "alice@site.test"): 1,
    ("advert", "bob@site.test"): 1,
}
SENDERS = ["alice", "a.smith", "info", "sales", "postmaster"]
# The first two change with each delivery. The third only refines \Noselect (RFC 5258 §3).
IGNORED_ATTRIBUTES = {"\\marked", "\\unmarked", "\\nonexistent"}


def connect(port):
    smtp = smtplib.SMTP("127.0.0.1", port, "client.remote.test", timeout=120)
    smtp.ehlo()
    return smtp


def begin(smtp, sender, recipient):
    """Returns the class of the reply. Postfix reports a refused sender only at RCPT."""
    smtp.rset()
    code, _ = smtp.mail(sender)
    return f"{(smtp.rcpt(recipient)[0] if code == 250 else code) // 100}xx"


def send(ports, tag):
    """Sends the test messages with this tag, and tries the senders."""
    answers = {}
    with connect(ports["smtp"]) as smtp:
        for number, (topic, to) in enumerate(MESSAGES):
            reply = answers["RCPT", to] = begin(smtp, "customer@remote.test", to)
            if reply == "2xx":
                answers["DATA", topic, to], _ = smtp.data(
                    f"From: customer@remote.test\nTo: {to}\nSubject: {tag} {topic} {to}\n"
                    f"Message-ID: <{tag}.{number}@remote.test>\n\ntext\n"
                )
    for user in ["alice", "bob", "office"]:
        with connect(ports["submission"]) as smtp:
            smtp.login(f"{user}@site.test", PASSWORD)
            for sender in [f"{name}@site.test" for name in SENDERS]:
                answers["MAIL FROM", sender, user] = begin(smtp, sender, "alice@site.test")
    return answers


def folders(response):
    for line in filter(None, response[1]):
        listed = re.fullmatch(r'\((.*)\) "(.)" "?(.*?)"?', line.decode())
        attributes, separator, name = listed.groups()
        yield name, separator, sorted(set(attributes.lower().split()) - IGNORED_ATTRIBUTES)


def subjects(imap, name):
    status, count = imap.select(f'"{name}"', readonly=True)
    if status != "OK" or count == [b"0"]:
        return []
    _, parts = imap.fetch("1:*", "(BODY.PEEK[HEADER.FIELDS (SUBJECT)])")
    return [part[1][9:].decode().strip() for part in parts if isinstance(part, tuple)]


def read(ports, relayed):
    """Returns the IMAP answers, and the (subject, place) of every message so far."""
    answers, copies = {}, list(relayed)
    for user in USERS:
        with log_in(ports["imap"], user) as imap:
            answers["NAMESPACE", user] = imap.namespace()[1]
            # RFC 3501 §6.3.9: the attributes of LIST are the authoritative ones.
            for name, separator, _ in folders(imap.lsub()):
                answers["LSUB", user, name] = separator
            for name, separator, attributes in folders(imap.list()):
                answers["LIST", user, name] = (separator, attributes)
                if "\\noselect" not in attributes:
                    rights = imap.myrights(f'"{name}"')[1][0].decode().split()[-1].strip('"')
                    answers["MYRIGHTS", user, name] = "".join(sorted(rights))
                    copies += [(subject, f"{user} {name}") for subject in subjects(imap, name)]
    return answers, copies


def places(copies, tag):
    """Returns where each test message with this tag has landed, and any bounces or notices."""
    answers = {("other mail",): sorted(it for it in copies if not it[0].startswith("round"))}
    for topic, to in MESSAGES:
        subject = f"{tag} {topic} {to}"
        answers["lands", topic, to] = sorted(place for it, place in copies if it == subject)
    return answers
