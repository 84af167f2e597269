"""Moves the old site as docs/guides/migration/migrate.md says; compares all answers at each step.

Usage, as root: move.py MAILROOK EMPTY_DIRECTORY FIRST_OF_16_PORTS
"""

import json
import subprocess
import sys
from collections import Counter
from contextlib import ExitStack
from pathlib import Path

import answers
from old_site import PASSWORD, old_site, running, start_relay, wait_until

BINARY, ROOT, BASE_PORT = sys.argv[1], Path(sys.argv[2]), int(sys.argv[3])
OLD = {name: BASE_PORT + n for n, name in enumerate(["smtp", "imap", "lmtp", "sieve", "relay"])}
OLD["submission"] = OLD["smtp"]
CONFIGURATION = f"--postfix {ROOT}/postfix --dovecot {ROOT}/dovecot"
# The old site filters no spam, and bob's Junk has mail from the sender of all test messages.
TRUSTED_LOOPBACK = """[[smtp_client]]
preset = "gateway"
networks = ["127.0.0.1"]
hooks = false
gateway = false
senders_authenticated = true
"""

# Steps with each problem, so that one run shows all problems, and each only once.
problems = {}


def expect(is_right, step, problem):
    if not is_right:
        problems.setdefault(problem, []).append(step)


class Move:
    def __init__(self, node, relayed):
        self.config, self.ports = node["config"][0], node["nodes"][0]["ports"]
        self.relayed, self.rounds, self.copies, self.findings = relayed, 0, [], []
        self.before = self.record("before", OLD, self.is_postfix_idle)
        for (topic, to), count in answers.MESSAGES.items():
            places = self.before["lands", topic, to]
            is_filed = topic == "hello" or not any(it.endswith(" INBOX") for it in places)
            expect(len(places) == count and is_filed, "before", f"{topic} to {to}: {places}")

    def run(self, line, status=0):
        command = [BINARY, "--config", self.config, *line.split()]
        done = subprocess.run(command, input=PASSWORD, capture_output=True, text=True, timeout=300)
        if "--json" not in line or done.returncode != status:
            print(f"$ mailrook {line}\n{done.stdout}{done.stderr}")
        expect(done.returncode == status, "commands", f"{line}: exit status {done.returncode}")
        return done.stdout

    def check(self, status):
        self.run(f"migrate check {CONFIGURATION}", status)
        report = self.run(f"migrate check {CONFIGURATION} --json", status)
        self.findings = json.loads(report or "{}").get("findings", [])

    def named(self, topic):
        return {name for it in self.findings if it["topic"] == topic for name in it["subjects"]}

    def is_postfix_idle(self):
        return not any(any((ROOT / "queue" / name).iterdir()) for name in ["incoming", "active"])

    def is_mailrook_idle(self):
        return "@" not in self.run("queue list --json")

    def record(self, step, ports, is_idle):
        self.rounds += 1
        tag = f"round{self.rounds}"
        sent = answers.send(ports, tag)
        # One look at a queue can miss a message that is being forwarded.
        wait_until("an empty queue", lambda: all(is_idle() for _ in range(3)))
        seen, copies = answers.read(ports, self.relayed)
        earlier = Counter(it for it in copies if not it[0].startswith(tag))
        earlier.subtract(self.copies)
        changed = sorted({place for (_, place), count in earlier.items() if count})
        expect(not changed, step, f"earlier mail has changed in {changed}")
        self.copies = copies
        return sent | seen | answers.places(copies, tag)

    def compare(self, step):
        after = self.record(step, self.ports, self.is_mailrook_idle)
        for question in sorted(self.before | after):
            old, new = self.before.get(question), after.get(question)
            is_new_sender = question[0] == "MAIL FROM" and new == "2xx"
            was_named = is_new_sender and question[1] in self.named("senders")
            expect(old == new or was_named, step, f"{' '.join(question)}: {old} became {new}")


def follow_manual(move, stop_old_site):
    imap, sieve, lmtp = (f"plaintext://127.0.0.1:{OLD[it]}" for it in ["imap", "sieve", "lmtp"])
    (ROOT / "clients.toml").write_text(TRUSTED_LOOPBACK)
    move.run(f"config set --file {ROOT}/clients.toml --yes")
    move.run(
        f"backend add old --imap {imap} --managesieve {sieve} --lmtp {lmtp}"
        " --master-user master --password-stdin"
    )
    move.run("backend check old --account alice@site.test")
    move.run("domain add site.test")
    move.run(f"account import {ROOT}/dovecot/users --backend old")

    move.check(status=1)
    for topic, names in {
        "bounces": {"info@site.test", "former.test", "shop.test"},
        "recipients": {"eve@site.test", "dave@site.test"},
        "senders": {"bob@site.test"},
        "folders": {"alice@site.test", "plugin/sieve_before"},
    }.items():
        expect(names <= move.named(topic), "early check", f"{topic}: {move.named(topic)}")

    move.run(f"migrate aliases {CONFIGURATION}")
    move.run("backend assign old site.test")
    move.run(
        "namespace set --separator . --personal INBOX. --other-users Shared.%n."
        " --public Public. --public-owner office@site.test"
    )
    for name in ["before", "lists"]:
        move.run(f"sieve put --site {name} {ROOT}/mail/global/{name}.sieve")

    move.check(status=0)
    colleagues = {"alice@site.test", "bob@site.test", "office@site.test"}
    for topic, names in {"recipients": set(), "folders": set(), "groups": colleagues}.items():
        expect(names == move.named(topic), "check", f"{topic}: {move.named(topic)}")
    move.compare("MX change")

    move.run("migrate start --domain site.test --dry-run")
    move.run("migrate start --domain site.test --rate 20MB")
    move.compare("copy")
    move.run("migrate cutover dave@site.test")
    move.compare("first cutover")
    move.run("migrate cutover --domain site.test")
    move.compare("cutover")
    move.run("migrate finish --domain site.test")
    move.run("backend unassign site.test")
    move.run("backend remove old")
    stop_old_site()
    move.compare("retirement")


def main():
    relayed = start_relay(OLD["relay"])
    dev = f"dev --json --plaintext --accounts 1 --data {ROOT}/data --base-port {BASE_PORT + 5}"
    command = [BINARY, *dev.split(), "--relay", f"127.0.0.1:{OLD['relay']}"]
    with (
        open(ROOT / "mailrook.log", "w") as log,
        running(command, stdout=subprocess.PIPE, stderr=log) as node,
        ExitStack() as old,
    ):
        old.enter_context(old_site(ROOT, OLD))
        follow_manual(Move(json.loads(node.stdout.readline()), relayed), old.close)


try:
    main()
except Exception:
    for path in ROOT.glob("*.log"):
        print(f"{path.name}:", *path.read_text(errors="replace").splitlines()[-20:], sep="\n  ")
    raise
finally:
    for problem, steps in problems.items():
        print(f"[{', '.join(steps)}] {problem}")
sys.exit(bool(problems))
