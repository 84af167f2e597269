"""Follows docs/start as a reader would. Usage, as root: follow.py PROGRAM

Each line of an `sh` block must succeed. A `toml` or `ini` block is appended to the file that its
first line names. Both apply to the machine `mail`, unless a comment ends like "on mail2 and mail3";
install.md applies to all machines. A command in the prose must also occur in a block.
An `output` block is skipped.

The differences from a real installation are:
- The commands in NOT_RUN_HERE are left out, and PROGRAM stands in for the result of the build.
- systemctl.sh stands in for systemd.
- `[acme]` also gets the address and certificate of Pebble, which stands in for Let's Encrypt.
- The placeholders in COPIED are filled in from earlier output, and prompts get the ANSWERS.
- The output of `domain dns` is published in a private DNS server.
"""

import os
import re
import shlex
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
ANSWERS = {
    "DNS name of this server": "",
    "Mail domain": "example.org",
    "First account": "alice@example.org",
    "(Password for|Repeat the password|Enter host password)": "correct horse",
    "Enable the web admin console": "no",
    "Use DNS blocklists": "no",
    r"\[y/N": "y",
}
# Placeholder: the command that prints its value, and the value's pattern.
COPIED = {
    "PUBLIC_KEY": ("backup key", r"age1\w+"),
    "OLD_SELECTOR": ("dkim list", r"rsa-[\w-]+"),
    "NEW_SELECTOR": ("--now", r"rsa-[\w-]+(?=\._domainkey)"),
    "JOIN_TOKEN": ("node token", r"\S{60,}"),
}
# Part of a command: a pattern that its output must match.
EXPECTED = {
    "MAILINDEX=1": "Subject: hello",
    "mailrook trace": "outcome for alice@example.org: stored",
    "status --check": r"(?s)expires \S+ mail3\.example\.org.*no data loss, no outage",
    "SUBJECT%20failover": r"SEARCH \d",
}
# Commands that depend on background work or DNS caches, and are repeated until they succeed.
POLLED = re.compile(r"curl |mailrook (doctor|status|trace|domain dkim activate)")
BLOCK = re.compile(r"^```(\w*)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
PROSE_COMMAND = re.compile(r"`((?:(?:\./)?mailrook(?:-dev)?|\w+ctl|apt|cargo|curl|swaks)\s[^`]+)`")


def targets(line, default):
    comment = re.search(r"#.* on (mail.*)", line)
    return comment[1].split(" and ") if comment else default


def read_steps():
    """Returns the page, machine and command of each step."""
    folder = machines.REPOSITORY / "docs/start"
    assert {path.stem for path in folder.rglob("*.md")} == set(PAGES), "update PAGES"
    steps, mentioned = [], set(NOT_RUN_HERE)
    for page in PAGES:
        text = (folder / f"{page}.md").read_text()
        prose = BLOCK.sub("", text)
        assert not re.search(r"```|~~~|\n\n {4}", prose), f"{page}.md: use unindented ``` blocks"
        mentioned.update(" ".join(span.split()) for span in PROSE_COMMAND.findall(prose))
        default = list(machines.ADDRESSES) if page == "install" else ["mail"]
        for language, block in BLOCK.findall(text):
            if language == "output":
                continue
            lines = block.replace("\\\n", "").splitlines()
            if language == "sh":
                commands = [(line, line.split(" # ")[0].strip()) for line in lines]
            else:
                is_file = language in ("toml", "ini") and block.startswith("# /")
                assert is_file, f"{page}.md: no test runs this block:\n{block}"
                block = block.replace("[acme]\n", "[acme]\n" + machines.ACME_SETTINGS)
                commands = [(lines[0], f"echo {shlex.quote(block)} >>{block.split()[1]}")]
            for line, command in commands:
                steps += [(page, name, command) for name in targets(line, default)]
    commands = {command for _, _, command in steps}
    assert mentioned <= commands, f"in no block: {mentioned - commands}"
    assert all(part in "\n".join(commands) for part in EXPECTED), "update EXPECTED"
    return [step for step in steps if step[2] not in NOT_RUN_HERE]


def run_step(name, command, values):
    for placeholder, value in values.items():
        command = command.replace(placeholder, value)
    pasted = values["JOIN_TOKEN"] + "\n" if "--join -" in command else ""
    expected = next((pattern for part, pattern in EXPECTED.items() if part in command), "")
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
        print(f"[{time.monotonic() - start:.0f} s, {page}.md] {name}# {command}", flush=True)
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
