#!/usr/bin/env python3
"""Parts of `./mailrook-dev test --long`, which the scheduled workflow runs side by side.

Given a part's name, prints three lines for `mailrook-dev`: its profile, its needs, and the options
with which cargo builds its tests.
"""

import json
import os
import subprocess
import sys
from typing import NamedTuple

# Source path of the tests that Node runs.
WEBMAIL = "web/client/"


class Part(NamedTuple):
    """Tests whose binary's source path begins with one of `paths`, unless an earlier part has them.

    `needs` lists what `mailrook-dev` prepares: the `program`, the tools for `namespaces`, the
    `clients` and servers of the system tier, the `extras` that only long tests use, and `sogo`.
    """

    paths: tuple[str, ...]
    profile: str
    needs: str


PARTS = {
    "upgrade": Part(("tests/tests/upgrade",), "dev", "program namespaces"),
    "faults": Part(("tests/tests/faults", "tests/tests/damage"), "long", "program namespaces"),
    "sogo": Part(("tests/tests/sogo",), "dev", "program sogo"),
    "sites": Part(("tests/simulat",), "simulation", ""),
    "black-box": Part(("tests/",), "long", "program clients extras"),
    "program": Part(("mailrook/",), "long", "program clients extras"),
    "webmail": Part((WEBMAIL,), "dev", "program clients"),
    "simulation": Part(("store/control/", "store/tiering/"), "long", ""),
    "failover": Part(("store/client/", "store/cluster/", "store/formation/"), "long", ""),
    "crates": Part(("",), "long", "clients"),
}


def part_of(source: str) -> str:
    """Returns the part of a path relative to the repository's root."""
    return next(name for name, part in PARTS.items() if source.startswith(part.paths))


def cargo_options(name: str) -> list[str]:
    """Returns options that select at least the test binaries of a part."""
    command = ["cargo", "metadata", "--locked", "--no-deps", "--format-version=1"]
    options = set()
    for package in json.loads(subprocess.check_output(command))["packages"]:
        for target in package["targets"]:
            if target["test"] and part_of(os.path.relpath(target["src_path"])) == name:
                kind = target["kind"][0]
                option = f"--{kind}={target['name']}" if kind in ("bin", "test") else "--lib"
                options |= {f"--package={package['name']}", option}
    return sorted(options)


def main(name: str) -> None:
    if name not in PARTS:
        sys.exit(f'--long has no part "{name}"; choose from: {", ".join(PARTS)}')
    part = PARTS[name]
    print(part.profile)
    print(part.needs + (" node" if part_of(WEBMAIL) == name else ""))
    print(*cargo_options(name))


if __name__ == "__main__":
    main(sys.argv[1])
