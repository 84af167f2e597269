"""Compares what JavaMail and libetpan read over IMAP with what Python reads from the originals.

Appends $WORK/*.eml and the awkward messages to an empty INBOX. Each reader takes the extensions to
enable as arguments, and prints tab-separated rows, depth first:

    message     size, CRC-32
    envelope    subject, sender's name, sender's address; also for each attached message
    multipart   media type, number of parts
    part        media type, file name, encoded size, CRC-32 of the decoded bytes
"""

import difflib
import email.message
import email.policy
import imaplib
import os
import subprocess
import sys
import zlib
from pathlib import Path

import awkward

HERE = Path(__file__).parent
WORK = Path(os.environ["WORK"])
CLASS_PATH = f"/usr/share/java/jakarta-mail.jar:/usr/share/java/jakarta-activation.jar:{WORK}"
JAVAMAIL = ["java", "-XX:TieredStopAtLevel=1", "-Dfile.encoding=UTF-8", "-Dstdout.encoding=UTF-8"]
JAVAMAIL += ["-cp", CLASS_PATH, "JavaMailReader"]
LIBETPAN = [WORK / "libetpan_reader"]
READERS = {
    # JavaMail enables UTF8=ACCEPT wherever it is offered.
    "JavaMail, UTF8=ACCEPT": JAVAMAIL,
    "JavaMail, UTF8=ACCEPT, COMPRESS": [*JAVAMAIL, "COMPRESS"],
    # Debian 12 builds libetpan without COMPRESS.
    "libetpan": LIBETPAN,
    "libetpan, UTF8=ACCEPT": [*LIBETPAN, "UTF8=ACCEPT"],
}


class Part(email.message.EmailMessage):
    """Python parses every message/* part; IMAP4rev1 only message/rfc822 (RFC 3501 §7.4.2)."""

    def get_content_type(self):
        media_type = super().get_content_type()
        is_opaque = media_type.startswith("message/") and media_type != "message/rfc822"
        return f"opaque-{media_type}" if is_opaque else media_type


def message_rows(message):
    sender = message["From"].addresses[0]
    yield "envelope", message["Subject"], sender.display_name, sender.addr_spec
    yield from part_rows(message)


def part_rows(part):
    media_type = part.get_content_type().removeprefix("opaque-")
    if media_type == "message/rfc822":
        yield from message_rows(part.get_payload(0))
    elif part.is_multipart():
        yield "multipart", media_type, len(part.get_payload())
        for child in part.get_payload():
            yield from part_rows(child)
    else:
        decoded = part.get_payload(decode=True)
        del part["Content-Transfer-Encoding"]
        encoded = part.get_payload(decode=True)
        if media_type == "message/global" and b"\r\n\r\n" not in encoded:
            # The one known difference. To the server, an embedded message in base64 is all header,
            # and a header keeps its empty line. Python assigns that CRLF to the next delimiter.
            encoded += b"\r\n"
        yield "part", media_type, part.get_filename(""), len(encoded), zlib.crc32(decoded)


def expected_lines(originals):
    for original in originals:
        message = email.message_from_bytes(original, Part, policy=email.policy.default)
        for row in [("message", len(original), zlib.crc32(original)), *message_rows(message)]:
            # Python leaves the UTF-8 of an address as surrogates.
            yield "\t".join(map(str, row)).encode(errors="surrogateescape").decode()


def main():
    originals = [path.read_bytes() for path in sorted(WORK.glob("*.eml"))] + awkward.MESSAGES
    with imaplib.IMAP4(os.environ["HOST"], int(os.environ["IMAP"])) as imap:
        imap.login(os.environ["USER"], os.environ["PASSWORD"])
        for original in originals:
            assert imap.append("INBOX", None, None, original)[0] == "OK"
    subprocess.run(
        ["javac", "-cp", CLASS_PATH, "-d", WORK, HERE / "JavaMailReader.java"], check=True
    )
    subprocess.run(
        ["gcc", "-Wall", "-o", *LIBETPAN, HERE / "libetpan_reader.c", "-letpan", "-lz"], check=True
    )
    expected = list(expected_lines(originals))
    failed = []
    for name, command in READERS.items():
        reader = subprocess.run(command, stdout=subprocess.PIPE, timeout=300, check=False)
        lines = reader.stdout.decode(errors="replace").splitlines()
        if reader.returncode or lines != expected:
            failed.append(name)
            print(*difflib.unified_diff(expected, lines, "Python", name, lineterm=""), sep="\n")
    if failed:
        sys.exit(f"readers that differ from Python: {failed}")


main()
