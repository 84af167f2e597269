"""What Debian's python3-spf, python3-dkim and opendkim say and sign, for the tests that compare: JSON in, JSON out.

A zone is {name: {type: [record, ...]}}; in place of the records null is a time-out. Both sides read the same one.
"""

import base64
import gzip
import json
import pathlib
import re
import socket
import subprocess
import sys
import tempfile

SUITE = "/usr/share/doc/python3-spf/rfc7208-tests.yml.gz"
TYPES = ["A", "AAAA", "CNAME", "MX", "PTR", "TXT"]


def suite(_):
    """The test suite of openspf.org, which comes with python3-spf: scenarios of a zone and tests."""
    import yaml

    def tests(scenario):
        for name, test in scenario["tests"].items():
            result = test["result"]
            yield {
                "name": name,
                "client": test["host"],
                "helo": test["helo"],
                "sender": test["mailfrom"],
                "results": result if isinstance(result, list) else [result],
            }

    def records(entries):
        """As testspf.py reads them: SPF records count as TXT unless there are such, and TIMEOUT is for what stands behind it."""
        flat = []
        for entry in entries:
            flat += [entry] if entry == "TIMEOUT" else list(entry.items())
        if not any(entry != "TIMEOUT" and entry[0] == "TXT" for entry in flat):
            flat += [("TXT", entry[1]) for entry in flat if entry != "TIMEOUT" and entry[0] == "SPF"]
        found = {}
        for kind in TYPES:
            of_kind = []
            for entry in flat:
                if entry == "TIMEOUT" or entry == (kind, "TIMEOUT"):
                    if not of_kind:
                        of_kind = None
                    break
                if entry[0] == kind and entry[1] != "NONE":
                    value = entry[1]
                    of_kind.append("".join(value) if kind == "TXT" else value)
            if of_kind is None or of_kind:
                found[kind] = of_kind
        return found

    with gzip.open(SUITE) as file:
        return [
            {
                "name": scenario["description"],
                "zone": {name: records(entries) for name, entries in scenario["zonedata"].items()},
                "tests": list(tests(scenario)),
            }
            for scenario in yaml.safe_load_all(file)
        ]


def spf(questions):
    """What python3-spf says of each transmission."""
    import spf

    zone = {}

    def lookup(name, kind, _strict=True, _timeout=None, aliases=0):
        records = zone.get(name.lower().rstrip("."), {})
        if records.get(kind, ()) is None:
            raise spf.TempError("DNS timeout")
        for value in records.get(kind, ()):
            if kind == "AAAA":
                value = socket.inet_pton(socket.AF_INET6, value)
            elif kind == "TXT":
                value = (value.encode(),)
            elif kind == "MX":
                value = tuple(value)
            yield (name, kind), value
        for alias in records.get("CNAME", ()):
            yield (name, "CNAME"), alias
            if aliases < 8:
                yield from lookup(alias, kind, aliases=aliases + 1)

    def ask(client, sender, helo):
        return spf.query(i=client, s=sender, h=helo, receiver="mx.example.net").check()[0]

    spf.DNSLookup = lookup
    results = []
    for question in questions:
        zone = question["zone"]
        results.append([ask(**asked) for asked in question["asked"]])
    return results


DATA = pathlib.Path("/usr/lib/python3/dist-packages/dkim/tests/data")
RSA = DATA / "2048_testkey.key"
SEED = bytes(range(32))
DOMAIN, HOST = b"peer.test", b"mx.example.net"


def sign(question):
    """Signs or seals each message as it is asked for, by keys that come with python3-dkim. Gives the keys' zone, too."""
    import dkim
    import nacl.signing

    signed = []
    for asked in question:
        message = asked["message"].encode()
        forms = [form.encode() for form in asked["forms"]]
        if asked["by"] == "opendkim":
            fields = sign_by_opendkim(message, b"/".join(forms).decode())
        elif asked["by"] == "arc":
            fields = b"".join(dkim.arc_sign(message, b"rsa", DOMAIN, RSA.read_bytes(), HOST))
        else:
            is_rsa = asked["by"] == "rsa-sha256"
            selector, key = (b"rsa", RSA.read_bytes()) if is_rsa else (b"ed", base64.b64encode(SEED))
            fields = dkim.sign(
                message,
                selector,
                DOMAIN,
                key,
                canonicalize=tuple(forms),
                signature_algorithm=asked["by"].encode(),
                length=asked["length"],
            )
        signed.append((fields + message).decode())
    public = base64.b64encode(bytes(nacl.signing.SigningKey(SEED).verify_key)).decode()
    return {
        "messages": signed,
        "zone": {
            "rsa._domainkey.peer.test": {"TXT": [(DATA / "2048_testkey_wo_markers.pub.txt").read_text().strip()]},
            "ed._domainkey.peer.test": {"TXT": [f"v=DKIM1; k=ed25519; p={public}"]},
        },
    }


def sign_by_opendkim(message, forms):
    """Its test mode prints the field that it would add."""
    with tempfile.TemporaryDirectory() as folder:
        folder = pathlib.Path(folder)
        settings = {
            "Mode": "s",
            "Domain": DOMAIN.decode(),
            "Selector": "rsa",
            "KeyFile": RSA,
            "SignatureAlgorithm": "rsa-sha256",
            "Canonicalization": forms,
            "RequireSafeKeys": "no",
        }
        (folder / "conf").write_text("".join(f"{name} {value}\n" for name, value in settings.items()))
        (folder / "message").write_bytes(message)
        command = ["/usr/sbin/opendkim", "-x", folder / "conf", "-vv", "-t", folder / "message"]
        output = subprocess.run(command, capture_output=True).stdout
        value = re.search(rb"hname='DKIM-Signature' hvalue='(.*?)'", output, re.S).group(1)
        return b"DKIM-Signature: " + value.replace(b"\n", b"\r\n") + b"\r\n"


def verify(question):
    """What python3-dkim says of each signature and of the chain, and opendkim of each signature."""
    import dkim

    zone = question["zone"]
    messages = [message.encode() for message in question["messages"]]

    def lookup(name, timeout=None):
        texts = zone.get(name.decode().rstrip("."), {}).get("TXT")
        return texts[0].encode() if texts else None

    def signature(message, index):
        try:
            return dkim.DKIM(message).verify(idx=index, dnsfunc=lookup)
        except dkim.DKIMException:
            return False

    def chain(message):
        # A chain that says of itself that it is broken has no result there.
        return (dkim.arc_verify(message, dnsfunc=lookup)[0] or b"fail").decode()

    by_opendkim = opendkim(zone, messages)
    return [
        {
            "dkimpy": [signature(message, at) for at in range(len(re.findall(rb"(?m)^DKIM-Signature:", message)))],
            "opendkim": found,
            "arc": chain(message),
        }
        for message, found in zip(messages, by_opendkim)
    ]


def opendkim(zone, messages):
    """The signatures of each message that it finds good, by their first characters.

    Its test mode reads messages and keys from files, and prints the Authentication-Results that it would add."""
    with tempfile.TemporaryDirectory() as folder:
        folder = pathlib.Path(folder)
        keys = [f"{name} {records['TXT'][0]}\n" for name, records in zone.items()]
        (folder / "keys").write_text("".join(keys))
        (folder / "conf").write_text(f"Mode v\nTestDNSData file:{folder}/keys\n")
        names = []
        for number, message in enumerate(messages):
            names.append(str(folder / str(number)))
            (folder / str(number)).write_bytes(message)
        command = ["/usr/sbin/opendkim", "-x", folder / "conf", "-vv", "-t", ",".join(names)]
        output = subprocess.run(command, capture_output=True).stdout.decode(errors="replace")
        found = []
        for name in names:
            said, output = output.split(f"opendkim: {name}: ", 1)
            found.append(re.findall(r'dkim=pass [^;]*header\.b="?([^";\s]+)', said))
        return found


if __name__ == "__main__":
    json.dump(globals()[sys.argv[1]](json.load(sys.stdin)), sys.stdout)
