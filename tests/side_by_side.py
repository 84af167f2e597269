#!/usr/bin/env python3
"""Runs the tests, four at a time, and counts those that passed, failed and were skipped.

Reads the output of `cargo test --no-run --message-format=json`. The unit of scheduling is a
suite: the tests of one top-level module of one binary. A suite runs in its own process, one test
after another, so its tests can share a server.

A test's tier is the reason of its `#[ignore]`: none, "needs --system" or "needs --long".
The long tier can run in parts: see long_parts.py.

A test that cannot run on this machine panics with "[skip: REASON]". It is counted as skipped
here. It fails in the default tier, and under plain `cargo test`.

With MAILROOK_TEST_PASSED=FILE, tests that pass are recorded at once, and later runs omit them.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import select
import shlex
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import FIRST_COMPLETED, ThreadPoolExecutor, wait
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from long_parts import PARTS, part_of

# Most tests wait for servers half of the time, so four keep two cores busy.
JOBS = int(os.environ.get("MAILROOK_TEST_JOBS", "4"))
# Suites that put a cluster under load. More of them at once would starve each other.
HEAVY_JOBS = max(1, JOBS // 2)
# Guesses in seconds, for a machine without recorded times. Tests in these paths start servers.
SERVER_SOURCES = ("tests/tests/", "mailrook/tests/", "store/cluster/", "store/control/tests/")
SERVER_TEST_SECONDS = 20
WEBMAIL_SUITE_SECONDS = 60
SLOWEST_SHOWN = 20
# Characters of a failure's cause in the summary. CI services may keep only the end of the log.
CAUSE_CHARS_MAX = 600
# A suite that prints nothing for this long is killed, so that one hang cannot hide all results.
SILENCE_MAX_SECONDS = 6 * 3600 if os.environ.get("MAILROOK_LONG") else 20 * 60
# Interval at which a silent suite is checked for its exit and its timeout.
POLL_SECONDS = 0.5
# Default capacity of a pipe on Linux.
READ_BYTES_MAX = 64 * 1024
# Exit status of a Rust test binary in which a test failed.
HARNESS_FAILURE_STATUS = 101

# Tiers by the reason of `#[ignore]`. A run of `long` includes the others.
LONG_ONLY = "needs --long"
TIERS = {"": "default", "needs --system": "system", LONG_ONLY: "long"}
# Reasons of functions that are no tests. They run with `--ignored`, or in another test's process.
NOT_TESTS = ("subprocess of", "a measurement", "a tool")

RESULT_LINE = re.compile(r"test (\S+)(?: - should panic)? \.\.\. (.*)")
FAILURE_HEADING = re.compile(r"^---- (\S+) stdout ----$", re.MULTILINE)
SUMMARY_LINE = re.compile(r"^test result: \w+\. (\d+) passed; (\d+) failed;", re.MULTILINE)
SKIP_MARK = re.compile(r"\[skip: ([^\]]+)\]")
PANIC = re.compile(r"^thread '.* panicked at .*:\n(.*)", re.MULTILINE)
NODE_COUNT = re.compile(r"^\S (pass|fail|cancelled|skipped) (\d+)$", re.MULTILINE)
NODE_NESTED_SKIP = re.compile(r"^ +ok \d+ - ([^\n]*?) # SKIP ?([^\n]*)$", re.MULTILINE)
NODE_RESULT = re.compile(
    r"^(ok|not ok) \d+ - ([^\n]*)\n  ---\n  duration_ms: ([\d.]+)\n(.*?)^  \.\.\.$",
    re.MULTILINE | re.DOTALL,
)


@dataclass
class Report:
    """Results of one suite, or of all."""

    passed: int = 0
    passed_earlier: int = 0
    failed: dict[str, str] = field(default_factory=dict)
    skipped: dict[str, str] = field(default_factory=dict)
    seconds: dict[str, float] = field(default_factory=dict)
    output: str = ""

    def add(self, other: Report) -> None:
        self.passed += other.passed
        self.passed_earlier += other.passed_earlier
        self.failed |= other.failed
        self.skipped |= other.skipped
        self.seconds |= other.seconds
        self.output += other.output

    def fail_skipped(self) -> None:
        """Turns skips into failures: the default tier runs in full on every machine."""
        for label, reason in self.skipped.items():
            self.failed[label] = f'{reason}: mark the test #[ignore = "needs --system"]'
        self.skipped = {}


class Progress:
    """Passed tests of a tier, kept in a file if there is one."""

    def __init__(self, path: str | None = None, tier: str = "default") -> None:
        self.path, self.tier, self.earlier = path, tier, set()
        if path:
            Path(path).touch()
            self.earlier = set(Path(path).read_text().splitlines())

    def has(self, label: str) -> bool:
        return f"{self.tier} {label}" in self.earlier

    def add(self, label: str) -> None:
        if self.path:
            with Path(self.path).open("a") as file:
                file.write(f"{self.tier} {label}\n")


@dataclass
class RustSuite:
    """Tests of one top-level module of a test binary."""

    source: str
    folder: Path
    executable: str
    tests: list[str]
    options: list[str]

    @property
    def is_heavy(self) -> bool:
        return self.source.startswith("tests/tests/")

    def label(self, test: str) -> str:
        return f"{self.source} {test}"

    def estimate(self, times: dict[str, float]) -> float:
        guess = SERVER_TEST_SECONDS if self.source.startswith(SERVER_SOURCES) else 1
        return sum(times.get(self.label(test), guess) for test in self.tests)

    def run(self, progress: Progress) -> Report:
        tests = [test for test in self.tests if not progress.has(self.label(test))]
        report = self.run_tests(tests, progress) if tests else Report()
        report.passed_earlier = len(self.tests) - len(tests)
        return report

    def run_tests(self, tests: list[str], progress: Progress) -> Report:
        def record(line: str) -> None:
            # The last test waits for the exit status, so that resuming cannot hide a crash.
            if (match := RESULT_LINE.match(line)) and match[2] == "ok" and match[1] in tests[:-1]:
                progress.add(self.label(match[1]))

        options = self.options
        command = [self.executable, "--test-threads=1", "--exact", "--include-ignored"]
        command += [*options, *tests]
        environment = {**os.environ, "CARGO_MANIFEST_DIR": str(self.folder)}
        code, lines, errors = execute(command, self.folder, environment, record)
        text = "".join(line for _, line in lines)
        sections = FAILURE_HEADING.split(text.rpartition("\nfailures:\n")[0])
        failures = dict(zip(sections[1::2], sections[2::2], strict=True))
        summaries = SUMMARY_LINE.findall(text)
        passed, failed = map(int, summaries[-1]) if summaries else (0, 0)

        report, previous = Report(passed=passed), 0.0
        for at, line in lines:
            match = RESULT_LINE.match(line)
            if not match or match[1] not in tests:
                continue
            test, result, label = match[1], match[2], self.label(match[1])
            seconds, previous = at - previous, at
            if reason := skip_reason(failures.get(test, "")):
                report.skipped[label] = reason
            else:
                report.seconds[label] = round(seconds, 2)
                report.output += f"test {label} ... {result} ({seconds:.1f} s)\n"
                if test in failures:
                    report.failed[label] = cause(failures[test], "panicked at")
                    report.output += failures[test]

        # Output of a test's child process can hide a result line, so failures do not depend on it.
        for test, output in failures.items():
            label = self.label(test)
            if reason := skip_reason(output):
                report.skipped[label] = reason
            elif label not in report.failed:
                report.failed[label] = cause(output, "panicked at")
                report.output += f"test {label} ... FAILED\n{output}"

        # Every test must be accounted for, also if the process crashed or exited early.
        is_complete = bool(summaries) and passed + failed == len(tests)
        # A skip is a failure to the harness, and must not hide a crash at exit.
        expected_code = HARNESS_FAILURE_STATUS if failed else 0
        if not is_complete or failed != len(failures) or code != expected_code:
            started = [m[1] for _, line in lines if (m := RESULT_LINE.match(line))]
            last = started[-1] if started else tests[0]
            report.failed[self.label(f"{last}, or its suite")] = f"exit status {code}"
            report.output += text
        elif tests[-1] not in failures:
            progress.add(self.label(tests[-1]))
        if report.failed or "--nocapture" in options:
            report.output += errors
        if "--nocapture" in options:
            report.output += text
        return report


@dataclass
class NodeSuite:
    """Command that runs Node's test runner."""

    command: str
    is_heavy = False

    def estimate(self, times: dict[str, float]) -> float:
        known = [seconds for label, seconds in times.items() if label.startswith(self.label(""))]
        return sum(known) if known else WEBMAIL_SUITE_SECONDS

    def label(self, test: str) -> str:
        return f"{self.command}: {test}"

    def run(self, progress: Progress) -> Report:
        if progress.has(self.command):
            return Report(passed_earlier=1)
        code, lines, errors = execute(shlex.split(self.command), Path.cwd(), dict(os.environ))
        text = "".join(line for _, line in lines)
        counts = defaultdict(int, {name: int(count) for name, count in NODE_COUNT.findall(text)})
        report = Report(passed=counts["pass"], output=text + errors)
        for result, title, milliseconds, details in NODE_RESULT.findall(text):
            test, is_skipped, reason = title.partition(" # SKIP")
            if is_skipped:
                report.skipped[self.label(test)] = reason.strip()
                continue
            report.seconds[self.label(test)] = round(float(milliseconds) / 1000, 2)
            if result != "ok":
                report.failed[self.label(test)] = cause(details, "error:")
        for test, reason in NODE_NESTED_SKIP.findall(text):
            report.skipped[self.label(test)] = reason
        # A test that skips itself because it belongs to another tier does not count.
        report.skipped = {test: why for test, why in report.skipped.items() if why != LONG_ONLY}
        has_failed = code != 0 or not counts["pass"] or counts["fail"] or counts["cancelled"]
        if has_failed and not report.failed:
            report.failed[self.command] = f"exit status {code}"
        if not report.failed and not report.skipped:
            progress.add(self.command)
        return report


def skip_reason(output: str) -> str | None:
    """Returns the reason if a failed test's output shows a skip.

    Only the first line of the first panic message counts: the rest may quote a log, a child
    process or source code. The mark need not open that line, because `unwrap` adds a prefix.
    """
    panic = PANIC.search(output)
    mark = panic and SKIP_MARK.search(panic[1])
    return mark[1] if mark else None


def cause(output: str, mark: str) -> str:
    """Returns the start of a failure's message, on one line."""
    return " ".join(output[max(0, output.find(mark)) :].split())[:CAUSE_CHARS_MAX]


def children(parent: int) -> Iterator[int]:
    """Yields the IDs of a process's children."""
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with suppress(OSError):
            # The parent is the second field after the name, which may contain anything: proc(5).
            fields = Path("/proc", pid, "stat").read_bytes().rpartition(b")")[2].split()
            if fields[1:2] == [b"%d" % parent]:
                yield int(pid)


def kill_tree(pid: int) -> None:
    """Kills a process and its descendants, many of which have their own process groups."""
    with suppress(ProcessLookupError, PermissionError):
        # A stopped process starts no more children.
        os.kill(pid, signal.SIGSTOP)
        for child in children(pid):
            kill_tree(child)
        os.kill(pid, signal.SIGKILL)


def read_lines(process: subprocess.Popen[bytes]) -> Iterator[bytes]:
    """Yields the lines of output, and kills a process that stays silent for too long.

    Does not wait for the end of the pipe, which an orphaned child may keep open.
    """
    pipe, partial, last_line_at = process.stdout.fileno(), b"", time.monotonic()
    while True:
        has_exited = process.poll() is not None
        if select.select([pipe], [], [], 0 if has_exited else POLL_SECONDS)[0]:
            if not (chunk := os.read(pipe, READ_BYTES_MAX)):
                break
            *lines, partial = (partial + chunk).split(b"\n")
            for line in lines:
                last_line_at = time.monotonic()
                yield line + b"\n"
        elif has_exited:
            break
        if not has_exited and time.monotonic() - last_line_at > SILENCE_MAX_SECONDS:
            kill_tree(process.pid)
    if partial:
        yield partial


def execute(
    command: list[str],
    folder: Path,
    environment: dict[str, str],
    on_line: Callable[[str], None] = lambda _: None,
) -> tuple[int, list[tuple[float, str]], str]:
    """Returns the exit status, each line of output with its time in seconds, and standard error."""
    begun = time.monotonic()
    with tempfile.TemporaryFile("w+", errors="replace") as errors:
        with subprocess.Popen(
            command,
            cwd=folder,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=errors,
        ) as process:
            lines = []
            for raw in read_lines(process):
                line = raw.decode(errors="replace")
                lines.append((time.monotonic() - begun, line))
                on_line(line)
        errors.seek(0)
        return process.returncode, lines, errors.read()


def list_tests(executable: str, arguments: list[str]) -> dict[str, str]:
    """Returns the tests that match, each with the reason of its `#[ignore]` or an empty one."""

    def names(*options: str) -> list[str]:
        listed = subprocess.check_output([executable, "--list", *options], text=True)
        return re.findall(r"^(\S+): test$", listed, re.MULTILINE)

    tests = dict.fromkeys(names(*arguments), "")
    if ignored := [test for test in names("--ignored") if test in tests]:
        # Only a run prints the reasons. It executes none of these tests.
        printed = subprocess.check_output([executable, "--exact", *ignored], text=True)
        results = dict(RESULT_LINE.findall(printed))
        tests |= {test: results[test].partition(", ")[2] or "no reason" for test in ignored}
    return tests


def tier_of(test: str, reason: str) -> str | None:
    """Returns the tier of a test, or None for a function that is no test."""
    if reason.startswith(NOT_TESTS):
        return None
    if reason not in TIERS:
        known = ", ".join(f'"{known}"' for known in [*TIERS, *NOT_TESTS] if known)
        sys.exit(f'{test} is ignored with "{reason}", so no tier runs it. Use one of: {known}')
    return TIERS[reason]


def rust_suites(
    messages: list[str], tier: str, arguments: list[str]
) -> tuple[list[RustSuite], Counter[str]]:
    """Returns the suites of the binaries in cargo's messages, with the tier's tests that match.

    Also counts the tests that match in other tiers.
    """
    options = [a for a in arguments if a == "--nocapture"]
    has_all_tiers = tier == "long" or "--include-ignored" in arguments
    suites, elsewhere = [], Counter()
    for line in messages:
        message = json.loads(line) if line.startswith("{") else {}
        if not message.get("executable") or not message["profile"]["test"]:
            continue
        executable, folder = message["executable"], Path(message["manifest_path"]).parent
        source = os.path.relpath(message["target"]["src_path"])
        modules = defaultdict(list)
        for test, reason in list_tests(executable, arguments).items():
            its_tier = tier_of(f"{source} {test}", reason)
            if "--ignored" in arguments or its_tier == tier or (its_tier and has_all_tiers):
                modules[test.partition("::")[0] if "::" in test else ""].append(test)
            elif its_tier:
                elsewhere[its_tier] += 1
        suites += [RustSuite(source, folder, executable, t, options) for t in modules.values()]
    return suites, elsewhere


def run_all(
    suites: list[RustSuite | NodeSuite], times: dict[str, float], progress: Progress
) -> Report:
    """Starts heavy and long suites first, so that no core idles at the end."""
    waiting = sorted(suites, key=lambda s: (s.is_heavy, s.estimate(times)), reverse=True)
    running, total = {}, Report()
    with ThreadPoolExecutor(JOBS) as pool:
        while waiting or running:
            has_room = sum(suite.is_heavy for suite in running.values()) < HEAVY_JOBS
            suite = next((s for s in waiting if has_room or not s.is_heavy), None)
            if suite and len(running) < JOBS:
                waiting.remove(suite)
                running[pool.submit(suite.run, progress)] = suite
                continue
            for future in wait(running, return_when=FIRST_COMPLETED).done:
                del running[future]
                print(future.result().output, end="", flush=True)
                total.add(future.result())
    return total


def print_summary(total: Report) -> None:
    print("\nSlowest tests:")
    for label in sorted(total.seconds, key=total.seconds.get, reverse=True)[:SLOWEST_SHOWN]:
        print(f"{total.seconds[label]:7.1f} s  {label}")
    for label, reason in sorted(total.skipped.items()):
        print(f"skipped: {label}: {reason}")
    for label, why in sorted(total.failed.items()):
        print(f"FAILED: {label}\n    {why}")
    if total.passed_earlier:
        print(f"{total.passed_earlier} passed earlier and did not run (MAILROOK_TEST_PASSED)")
    print(f"{total.passed} passed, {len(total.failed)} failed, {len(total.skipped)} skipped")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--node", action="append", default=[], help="command that runs Node tests")
    parser.add_argument("--tier", choices=TIERS.values(), default="default")
    parser.add_argument("--part", choices=PARTS, help="run only the Rust tests of this part")
    parser.add_argument("times", type=Path, help="file that keeps each test's duration")
    parser.add_argument("arguments", nargs=argparse.REMAINDER, help="arguments of the Rust tests")
    options = parser.parse_args()

    suites, elsewhere = rust_suites(sys.stdin.readlines(), options.tier, options.arguments)
    # Cargo may have built more: it selects the targets of all packages by the same names.
    suites = [suite for suite in suites if options.part in (None, part_of(suite.source))]
    if not suites and not options.node:
        where = f"the part {options.part}" if options.part else f"the {options.tier} tier"
        others = "".join(f"; the {tier} tier has {count}" for tier, count in elsewhere.items())
        print(f"no test of {where} matches{others}", file=sys.stderr)
        return 1
    try:
        times = json.loads(options.times.read_text())
    except (OSError, ValueError):
        times = {}
    progress = Progress(os.environ.get("MAILROOK_TEST_PASSED"), options.tier)
    total = run_all([*suites, *map(NodeSuite, options.node)], times, progress)
    if options.tier == "default":
        total.fail_skipped()
    if options.tier != "long":
        options.times.write_text(json.dumps(times | total.seconds, indent=1, sort_keys=True))
    print_summary(total)
    has_run = total.passed or total.passed_earlier or options.arguments
    return 0 if has_run and not total.failed else 1


if __name__ == "__main__":
    sys.exit(main())
