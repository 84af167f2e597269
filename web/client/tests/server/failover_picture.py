#!/usr/bin/env python3
"""Draws the README's picture of a failover, from a run of the server MAILROOK_BIN.

Usage: failover_picture.py FOLDER, which gets failover.svg.

Three nodes start on loopback. Clients use two of them at a fixed rate, and the third is killed. No
client retries or reconnects. The exit status is 1 if a request failed or mail was lost.
"""

import imaplib
import json
import math
import os
import signal
import smtplib
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from email.utils import formatdate
from pathlib import Path
from typing import Any

LOOPBACK_CLIENT = (
    "[{ preset = 'gateway', networks = ['127.0.0.1'], hooks = false, gateway = false, "
    "senders_authenticated = true }]"
)
HOST = "127.0.0.1"
# Two for each shard of a new cluster. Each user has an SMTP and an IMAP connection.
USERS = 16
RUN_SECONDS = 10
KILL_SECOND = 5
# Requests per second, of all users together.
SMTP_RATE = 40
IMAP_RATE = 80
TIMEOUT_SECONDS = 30
BODY = "The quick brown fox jumps over the lazy dog.\r\n" * 88
# IMAP commands that each session repeats: reads, and writes that change something every time.
COMMANDS = [
    ("SEARCH", "UNSEEN"),
    ("FETCH", "*", "(BODY.PEEK[])"),
    ("STORE", "1", "+FLAGS", r"(\Flagged)"),
    ("FETCH", "1:*", "(FLAGS)"),
    ("STORE", "1", "-FLAGS", r"(\Flagged)"),
]
# Edges of the plot, in pixels.
LEFT, RIGHT, TOP, BOTTOM = 70, 730, 62, 222


@dataclass
class Request:
    """Times are seconds. Latency counts from `due`, so it includes waiting behind a slow reply."""

    due: float
    latency: float
    succeeded: bool


@dataclass
class Run:
    smtp: list[Request] = field(default_factory=list)
    imap: list[Request] = field(default_factory=list)
    killed_at: float = 0
    shards: int = 0
    shards_led: int = 0
    lost: int = 0

    def failed(self) -> int:
        return sum(not request.succeeded for request in self.smtp + self.imap)


class User:
    """One account's connections to one node."""

    def __init__(self, account: dict[str, str], ports: dict[str, int]) -> None:
        self.address, self.password = account["user"], account["password"]
        self.acknowledged: list[bytes] = []
        self.smtp = smtplib.SMTP(HOST, ports["smtp"], "client.example.test", TIMEOUT_SECONDS)
        self.smtp.sendmail("", self.address, self.message("first"))
        self.imap = self.open_inbox(ports)

    def open_inbox(self, ports: dict[str, int]) -> imaplib.IMAP4:
        imap = imaplib.IMAP4(HOST, ports["imap"], TIMEOUT_SECONDS)
        imap.login(self.address, self.password)
        imap.select()
        return imap

    def message(self, name: str) -> bytes:
        return (
            f"Message-ID: <{name}.{self.address}>\r\nDate: {formatdate()}\r\n"
            f"From: {self.address}\r\nTo: {self.address}\r\nSubject: {name}\r\n\r\n{BODY}"
        ).encode()

    def deliver(self, number: int) -> None:
        message = self.message(str(number))
        self.smtp.sendmail("", self.address, message)
        self.acknowledged.append(message)

    def send_command(self, number: int) -> None:
        status, reply = self.imap.xatom(*COMMANDS[number % len(COMMANDS)])
        if status != "OK":
            raise imaplib.IMAP4.error(reply)

    def count_lost(self, ports: dict[str, int]) -> int:
        """Counts the acknowledged messages that a new session does not find unchanged."""
        with self.open_inbox(ports) as imap:
            _, reply = imap.fetch("1:*", "(BODY.PEEK[])")
        stored = [item[1] for item in reply if isinstance(item, tuple)]
        return sum(not any(body.endswith(sent) for body in stored) for sent in self.acknowledged)


def repeat(action: Callable[[int], None], start: float, rate: int, user: int) -> list[Request]:
    """Makes one user's share of the requests, evenly spaced between those of the other users."""
    requests = []
    for number in range(user, rate * RUN_SECONDS, USERS):
        due = number / rate
        time.sleep(max(0, start + due - time.monotonic()))
        succeeded = True
        try:
            action(number)
        except (OSError, imaplib.IMAP4.error) as error:
            print(f"a request failed at {due:.2f} s: {error}", file=sys.stderr)
            succeeded = False
        requests.append(Request(due, time.monotonic() - start - due, succeeded))
    return requests


def wait_for_balance(program: str, config: str) -> list[str]:
    """Returns each shard's leader, once every node leads its share. At first, node1 leads all."""
    for _ in range(TIMEOUT_SECONDS):
        command = [program, "--config", config, "status", "--json"]
        status = subprocess.run(command, stdout=subprocess.PIPE)
        cluster = json.loads(status.stdout)["cluster"]
        if all(node["leads"] >= len(cluster["groups"]) // 3 for node in cluster["nodes"]):
            return [group["leader"] for group in cluster["groups"] if group["shard"] != 0]
        time.sleep(1)
    sys.exit("the cluster did not balance its leaders")


def record(program: str, ready: dict[str, Any]) -> Run:
    """Runs the load on the cluster that `mailrook dev --json` has described in `ready`."""
    victim, *survivors = ready["nodes"]
    ports = [node["ports"] for node in survivors]
    leaders = wait_for_balance(program, ready["config"][0])
    run = Run(shards=len(leaders), shards_led=leaders.count(f"node{victim['id']}"))
    users = [User(account, ports[n % 2]) for n, account in enumerate(ready["accounts"])]
    start = time.monotonic() + 1
    with ThreadPoolExecutor(2 * USERS) as pool:
        smtp, imap = [], []
        for n, user in enumerate(users):
            smtp.append(pool.submit(repeat, user.deliver, start, SMTP_RATE, n))
            imap.append(pool.submit(repeat, user.send_command, start, IMAP_RATE, n))
        time.sleep(max(0, start + KILL_SECOND - time.monotonic()))
        os.kill(victim["pid"], signal.SIGKILL)
        run.killed_at = time.monotonic() - start
    run.smtp = [request for client in smtp for request in client.result()]
    run.imap = [request for client in imap for request in client.result()]
    # Each user's mail is read through the node that did not accept it.
    run.lost = sum(user.count_lost(ports[1 - n % 2]) for n, user in enumerate(users))
    return run


def run_cluster(program: str) -> Run:
    with tempfile.TemporaryDirectory() as folder, tempfile.TemporaryFile("w+") as log:
        options = ["--nodes=3", f"--accounts={USERS}", "--plaintext", "--json", f"--data={folder}"]
        env = os.environ | {"MAILROOK__SMTP_CLIENT": LOOPBACK_CLIENT}
        with subprocess.Popen(
            [program, "dev", *options], env=env, stdout=subprocess.PIPE, stderr=log
        ) as cluster:
            try:
                if cluster.stdout and (ready := cluster.stdout.readline()):
                    return record(program, json.loads(ready))
            finally:
                cluster.terminate()
        log.seek(0)
        sys.exit(f"the cluster did not start:\n{log.read()}")


def summary(run: Run) -> str:
    acknowledged = sum(request.succeeded for request in run.smtp)
    slowest = max(request.latency for request in run.smtp + run.imap)
    return (
        f"{acknowledged} messages acknowledged, {run.lost} lost. "
        f"{run.failed()} of {len(run.smtp + run.imap):,} requests failed. "
        f"The slowest took {slowest * 1000:,.0f} ms."
    )


def draw(run: Run) -> str:
    slowest_ms = 1000 * max(request.latency for request in run.smtp + run.imap)
    magnitude: int = 10 ** max(0, math.floor(math.log10(slowest_ms / 4)))
    step_ms = next(n * magnitude for n in (1, 2, 5, 10) if 4 * n * magnitude >= slowest_ms)
    steps = math.ceil(slowest_ms / step_ms)

    def x(second: float) -> int:
        return round(LEFT + (RIGHT - LEFT) * second / RUN_SECONDS)

    def y(milliseconds: float) -> int:
        return round(BOTTOM - (BOTTOM - TOP) * milliseconds / (steps * step_ms))

    def text(left: int, top: int, words: str, style: str = "") -> str:
        return f'<text x="{left}" y="{top}" {style}>{words}</text>'

    def dots(points: list[tuple[int, int]], colour: str) -> str:
        path = "".join(f"M{left} {top}h.1" for left, top in sorted(set(points)))
        return f'<path d="{path}" stroke="{colour}" stroke-width="4" stroke-linecap="round"/>'

    end, middle = 'text-anchor="end"', 'text-anchor="middle"'
    heading = "Three nodes lose one: latency of each request at the other two"
    parts = [
        '<svg xmlns="http://www.w3.org/2000/svg" width="750" height="284" viewBox="0 0 750 284"',
        'role="img" font-family="Helvetica, Arial, sans-serif" font-size="13" fill="#1c2733">',
        f"<title>{heading}</title><desc>{summary(run)}</desc>",
        "<!-- Drawn by failover_picture.py. The background suits light and dark pages. -->",
        '<rect width="750" height="284" rx="10" fill="#f4f6f9"/>',
        text(20, 26, heading, 'font-size="15" font-weight="bold"'),
        text(375, 270, summary(run), f'{middle} font-weight="bold"'),
    ]
    for tick in range(0, steps * step_ms + 1, step_ms):
        parts.append(f'<path d="M{LEFT} {y(tick)}H{RIGHT}" stroke="#d3d9e0"/>')
        parts.append(text(LEFT - 8, y(tick) + 4, f"{tick:,} ms", end))
    for second in range(RUN_SECONDS + 1):
        parts.append(text(x(second), BOTTOM + 19, f"{second} s", middle))
    kill = x(run.killed_at)
    parts.append(f'<path d="M{kill} {TOP - 22}V{BOTTOM}" stroke="#b3261e" stroke-dasharray="4"/>')
    label = f"kill -9 of the node that leads {run.shards_led} of {run.shards} shards"
    parts.append(text(kill + 7, TOP - 10, label, 'fill="#b3261e"'))
    for left, requests, colour, name in [
        (LEFT + 140, run.imap, "#2a62a8", f"IMAP, {IMAP_RATE} commands/s"),
        (LEFT - 26, run.smtp, "#b86e00", f"SMTP, {SMTP_RATE} messages/s"),
    ]:
        points = [(x(request.due), y(request.latency * 1000)) for request in requests]
        parts.append(dots([(left, TOP - 14), *points], colour))
        parts.append(text(left + 7, TOP - 10, name, f'fill="{colour}"'))
    return "\n".join([*parts, "</svg>\n"])


def main(program: str, folder: Path) -> int:
    run = run_cluster(program)
    (folder / "failover.svg").write_text(draw(run))
    print(summary(run))
    return 1 if run.lost or run.failed() else 0


if __name__ == "__main__":
    if len(sys.argv) != 2 or "MAILROOK_BIN" not in os.environ:
        sys.exit(__doc__)
    sys.exit(main(os.environ["MAILROOK_BIN"], Path(sys.argv[1])))
