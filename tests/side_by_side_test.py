"""Tests of the test runner. `tests/tests/system/runner.rs` runs them."""

import json
import os
import re
import signal
import tempfile
import time
import unittest
from pathlib import Path
from unittest.mock import patch

import long_parts
import side_by_side

# Lifetime of the children below. A runner that waits for one fails its test after this time.
CHILD_SECONDS = 120


def run_shell(script: str) -> tuple[int, list[str]]:
    code, lines, _ = side_by_side.execute(["sh", "-c", script], Path.cwd(), dict(os.environ))
    return code, [line for _, line in lines]


def is_running(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] not in "ZX"
    except OSError:
        return False


class Processes(unittest.TestCase):
    def test_output_is_complete(self):
        code, lines = run_shell("seq 50000; printf end; exit 3")
        self.assertEqual(code, 3)
        self.assertTrue(lines == [*(f"{n}\n" for n in range(1, 50001)), "end"])

    def test_timeout_kills_a_child_in_another_process_group(self):
        child = f"setsid sh -c 'echo $$; sleep {CHILD_SECONDS}; echo survived'"
        with patch.object(side_by_side, "SILENCE_MAX_SECONDS", 0.4):
            code, lines = run_shell(f"{child} & wait; sleep {CHILD_SECONDS}")
        self.assertEqual(code, -signal.SIGKILL)
        self.assertNotIn("survived\n", lines)
        deadline = time.monotonic() + CHILD_SECONDS / 2
        # On a stalled machine, the timeout may come before the child's first line.
        while lines and is_running(int(lines[0])):
            self.assertLess(time.monotonic(), deadline)
            time.sleep(0.01)

    def test_orphan_does_not_delay_the_result(self):
        code, lines = run_shell(f"(sleep {CHILD_SECONDS}; echo waited) & echo $!")
        self.assertEqual((code, lines[1:]), (0, []))
        side_by_side.kill_tree(int(lines[0]))


def panic(message: str) -> str:
    return f"\nthread 'a::b' (7) panicked at src/a.rs:1:2:\n{message}\n"


def counts(output: str) -> tuple[int, int]:
    """Returns the numbers of failures and skips for a suite whose test fails with this output."""
    text = (
        f"test a::b ... FAILED\n\nfailures:\n\n---- a::b stdout ----\n{output}\n"
        "failures:\n    a::b\n\ntest result: FAILED. 0 passed; 1 failed;\n"
    )
    lines = [(0.0, line) for line in text.splitlines(keepends=True)]
    with patch.object(side_by_side, "execute", return_value=(101, lines, "")):
        suite = side_by_side.RustSuite("a.rs", Path.cwd(), "a", ["a::b"], [])
        report = suite.run(side_by_side.Progress())
    return len(report.failed), len(report.skipped)


class Skips(unittest.TestCase):
    MARK = "[skip: needs root]"

    def test_panic_with_the_mark_is_a_skip(self):
        unwrapped = f'called `Result::unwrap()` on an `Err` value: Custom {{ "({self.MARK})" }}'
        for output in [panic(self.MARK), "log\n" + panic(unwrapped)]:
            self.assertEqual(counts(output), (0, 1), output)

    def test_mark_elsewhere_is_a_failure(self):
        for output in [
            self.MARK + panic("wrong"),
            panic(f"the log:\n{self.MARK}"),
            panic("the child failed:" + panic(self.MARK)),
        ]:
            self.assertEqual(counts(output), (1, 0), output)

    def test_skip_fails_the_default_tier(self):
        report = side_by_side.Report(skipped={"a::b": "needs root"})
        report.fail_skipped()
        self.assertEqual((list(report.failed), report.skipped), (["a::b"], {}))


def select(reasons: dict[str, str], tier: str) -> list[str]:
    """Returns the tests that a tier runs, of a binary whose tests are ignored for these reasons."""

    def harness(command: list[str], text: bool) -> str:
        if "--list" not in command:
            return "".join(f"test {test} ... ignored, {reasons[test]}\n" for test in command[2:])
        listed = [test for test in reasons if reasons[test] or "--ignored" not in command]
        return "".join(f"{test}: test\n" for test in listed)

    binary = {"executable": "a", "profile": {"test": True}, "target": {"src_path": "a.rs"}}
    message = json.dumps(binary | {"manifest_path": "Cargo.toml"})
    with patch("subprocess.check_output", harness):
        suites, _ = side_by_side.rust_suites([message], tier, [])
    return [test for suite in suites for test in suite.tests]


class Tiers(unittest.TestCase):
    def test_each_test_runs_in_its_tier_and_with_long(self):
        reasons = {"a": "", "b": "needs --system", "c": "needs --long", "d": "subprocess of a"}
        self.assertEqual(select(reasons, "default"), ["a"])
        self.assertEqual(select(reasons, "system"), ["b"])
        self.assertEqual(select(reasons, "long"), ["a", "b", "c"])

    def test_unknown_reason_is_an_error(self):
        with self.assertRaisesRegex(SystemExit, "needs --sytem"):
            select({"a": "needs --sytem"}, "default")


class Parts(unittest.TestCase):
    def test_first_matching_part_has_a_test_and_the_last_has_the_rest(self):
        for source, part in [
            ("tests/tests/upgrade.rs", "upgrade"),
            ("tests/tests/upgrade/main.rs", "upgrade"),
            ("tests/tests/new.rs", "black-box"),
            ("new/src/lib.rs", "crates"),
        ]:
            self.assertEqual(long_parts.part_of(source), part)

    def test_scheduled_workflow_runs_every_part(self):
        workflow = Path(__file__).parent.parent / ".github/workflows/scheduled.yml"
        listed = re.search(r"^ +part: \[(.*)\]$", workflow.read_text(), re.MULTILINE)
        self.assertEqual(listed[1].split(", "), list(long_parts.PARTS))


class Resuming(unittest.TestCase):
    def test_only_tests_that_passed_in_the_same_tier_are_omitted(self):
        passes = """for t; do echo "test $t ... ok"; done
            echo "test result: ok. $# passed; 0 failed;"
        """
        with tempfile.TemporaryDirectory() as folder:
            binary = Path(folder, "binary")
            binary.touch(0o755)
            suite = side_by_side.RustSuite("a.rs", Path(folder), str(binary), ["a", "b", "c"], [])
            for tier, script, expected in [
                ("long", "echo test a ... ok; echo test b ... FAILED; kill $$", (0, 0)),
                ("long", passes + "exit 1", (1, 2)),
                ("long", passes, (2, 1)),
                ("long", passes, (3, 0)),
                ("default", passes, (0, 3)),
            ]:
                binary.write_text(f"#!/bin/sh\nshift 3\n{script}\n")
                report = suite.run(side_by_side.Progress(f"{folder}/passed", tier))
                self.assertEqual((report.passed_earlier, report.passed), expected, script)


if __name__ == "__main__":
    unittest.main()
