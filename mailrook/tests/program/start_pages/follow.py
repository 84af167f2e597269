"""Follows docs/start as a reader would. Usage, as root: follow.py PROGRAM

Each line of an `sh` block must succeed. It applies to the machine `mail`, unless a comment ends
like "on mail2 and mail3"; install.md applies to all machines. A command in the prose must also
occur in a block. An `output` block is skipped, and no other kind is allowed, so no file is edited.

The sections in OPTIONAL run last. The others must reach the GOALS within COMMANDS_MAX commands,
counting the Debian package's installation on each machine, but not the CHECKS.

The differences from a real installation are:
- The commands in NOT_RUN_HERE are left out, and PROGRAM stands in for the result of the build.
- systemctl.sh stands in for systemd.
- Setup gets the address of Pebble, which stands in for Let's Encrypt.
- The placeholders in COPIED are filled in from earlier output, and prompts get the ANSWERS.
- The output of `domain dns` is published in a private DNS server.
"""

import os
import re
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import machines

PAGES = ["install", "first-mail", "dns", "backup", "three-nodes", "concepts"]
NOT_RUN_HERE = {
    # dist/life.sh runs this line from the page.
    "apt install ./mailrook_*.deb ./mailrook-mta_*.deb",
    # These are release builds of an hour each. The first one ends by running dist/life.sh.
    "./mailrook-dev package .",
    "cargo install --locked --path mailrook --root target/install",
}
COMMANDS_MAX = 12
OPTIONAL = {
    "Add users",
    "The admin console",
    "Unattended setup and special cases",
    "MTA-STS",
    "DKIM keys",
    "Test a failover",
}
# The alternative to the package, which stands in for it here.
UNCOUNTED = "With cargo"
CHECKS = re.compile(
    r"curl |mailrook (status|doctor|trace|domain dns|backup (list|verify)|restore .* --dry-run)"
)
# Each command runs on every machine. Without options, curl accepts only Pebble's certificates.
GOALS = {
    "curl -sSf https://$(hostname)/.well-known/jmap -L --user alice@example.org": "jmap:mail",
    "curl -sSf https://$(hostname)/": "(?i)<!doctype html>",
    "cat /etc/systemd/system/mailrook.service.d/*": 'ReadWritePaths="-/mnt/backup"',
    "mailrook status --check | cat": r"(?s)all is well.*mail3.*no data loss, no outage",
    "mailrook backup create": "Backup ID",
}
ANSWERS = {
    "DNS name of this server": "",
    "Mail domain": "example.org",
    "First account": "alice@example.org",
    "(Password for|Repeat the password|Enter host password)": "correct horse",
    "Enable the web admin console": "no",
    "Use DNS blocklists": "no",
    "Accept the terms": machines.ACME_DIRECTORY,
    "Enable the webmail": "yes",
    "Unless a third node follows": "no",
    "Back up to": "/mnt/backup",
    r"\[y/N": "y",
}
# Placeholder: the command that prints its value, and the value's pattern.
COPIED = {
    "OLD_SELECTOR": ("dkim list", r"rsa-[\w-]+"),
    "NEW_SELECTOR": ("--now", r"rsa-[\w-]+(?=\._domainkey)"),
    "JOIN_TOKEN": ("node token", r"\S{60,}"),
}
# Part of a command: a pattern that its output must match.
EXPECTED = {
    "MAILINDEX=1": "Subject: hello",
    "mailrook trace": "outcome for alice@example.org: stored",
    "status --check": r"(?s)expires \S+ mail3\.example\.org.*no data loss, no outage",
    "backup list": r"\dT\d+Z-",
    "backup verify": "Restore test passed",
    "SUBJECT%20failover": r"SEARCH \d",
}
# Commands that depend on background work or DNS caches, and are repeated until they succeed.
POLLED = re.compile(r"curl |mailrook (doctor|status|trace|domain dkim activate|backup list)")
BLOCK = re.compile(r"^```(\w*)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
PROSE_COMMAND = re.compile(r"`((?:(?:\./)?mailrook(?:-dev)?|\w+ctl|apt|cargo|curl|swaks)\s[^`]+)`")


def targets(line, default):
    comment = re.search(r"#.* on (mail.*)", line)
    return comment[1].split(" and ") if comment else default


def read_steps():
    """Returns the page, machine and command of each step."""
    folder = machines.REPOSITORY / "docs/start"
    assert {path.stem for path in folder.rglob("*.md")} == set(PAGES), "update PAGES"
    required, optional, count, mentioned = [], [], 0, set(NOT_RUN_HERE)
    for page in PAGES:
        text = (folder / f"{page}.md").read_text()
        prose = BLOCK.sub("", text)
        assert not re.search(r"```|~~~|\n\n {4}", prose), f"{page}.md: use unindented ``` blocks"
        mentioned.update(" ".join(span.split()) for span in PROSE_COMMAND.findall(prose))
        default = list(machines.ADDRESSES) if page == "install" else ["mail"]
        for section in re.split("^## ", text, flags=re.MULTILINE):
            title = section.partition("\n")[0]
            for language, block in BLOCK.findall(section):
                assert language in ("sh", "output"), f"{page}.md: no test runs this:\n{block}"
                for line in block.replace("\\\n", "").splitlines() if language == "sh" else []:
                    command = line.split(" # ")[0].strip()
                    assert not re.search(r"[>|;]\s|&&|\b(sed|tee|edit)\b", command), command
                    # The packages are built once.
                    names = ["mail"] if "mailrook-dev" in line else targets(line, default)
                    steps = optional if title in OPTIONAL else required
                    steps += [(page, name, command) for name in names]
                    if steps is required and title != UNCOUNTED and not CHECKS.match(command):
                        count += len(names)
    print(f"The pages need {count} commands.")
    assert count <= COMMANDS_MAX, f"the pages need {count} commands"
    commands = {command for _, _, command in required + optional}
    assert mentioned <= commands, f"in no block: {mentioned - commands}"
    assert all(part in "\n".join(commands) for part in EXPECTED), "update EXPECTED"
    goals = [("goal", name, command) for name in machines.ADDRESSES for command in GOALS]
    return [step for step in required + goals + optional if step[2] not in NOT_RUN_HERE]


def run_step(name, command, values):
    for placeholder, value in values.items():
        command = command.replace(placeholder, value)
    command = command.replace("--acme", f"--acme {machines.ACME_DIRECTORY}")
    pasted = values["JOIN_TOKEN"] + "\n" if "--join -" in command else ""
    expected = next((pattern for part, pattern in EXPECTED.items() if part in command), "")
    expected = GOALS.get(command, expected)
    deadline = time.monotonic() + machines.TIMEOUT_SECONDS
    while True:
        status, output = machines.run(name, command, ANSWERS, pasted)
        if status == 0 and re.search(expected, output):
            return output
        if not POLLED.match(command) or time.monotonic() > deadline:
            _, log = machines.run(name, "tail -n 20 /run/server.log", {})
            sys.exit(f"failed on {name} with status {status}: {command}\n{output}\nLog:\n{log}")
        time.sleep(0.5)


def follow(program, folder):
    steps = read_steps()
    os.umask(0o022)
    # The size is only a limit, which must exceed the server's disk reserve.
    machines.shell('mount -t tmpfs -o size=100g tmpfs "$1"', folder)
    os.chdir(folder)
    machines.start_network()
    for name in machines.ADDRESSES:
        machines.create(name, program)
    values, start = {}, time.monotonic()
    for page, name, command in steps:
        print(f"[{time.monotonic() - start:.0f} s, {page}] {name}# {command}", flush=True)
        output = run_step(name, command, values)
        print(output, end="", flush=True)
        for placeholder, (source, pattern) in COPIED.items():
            if source in command:
                values[placeholder] = re.search(pattern, output)[0]
        if command.startswith("mailrook domain dns"):
            machines.publish(output)


def isolate(program):
    """Runs this script again, as the first process of new namespaces."""
    unshare = ["unshare", "--mount", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
    with tempfile.TemporaryDirectory() as folder:
        command = [*unshare, sys.executable, "-B", __file__, Path(program).resolve(), folder]
        environment = {"PATH": machines.PATH, "LD_LIBRARY_PATH": os.getenv("LD_LIBRARY_PATH", "")}
        return subprocess.run(command, env=environment).returncode


if __name__ == "__main__":
    if len(sys.argv) == 3 and os.getpid() == 1:
        follow(*sys.argv[1:])
    else:
        sys.exit(isolate(sys.argv[1]) if len(sys.argv) == 2 else __doc__)
