#!/usr/bin/env python3
"""Checks which crates import which, against the tables below. An area is a top-level directory.

Usage: check_areas.py, from the root of the repository. `./mailrook-dev check` runs this.
"""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

Table = dict[str, str]

# Imports that each area may have besides its own crates: whole areas, or single crates. A whole
# area must stand higher in this table than its importer, so an edge back names its crates.
IMPORTS: Table = {
    "base": "",
    "store": "base recovery/state",
    "accounts": "base store filter/rules recovery/plan recovery/state",
    "filter": "base store accounts smtp/mailauth smtp/proto smtp/reports",
    "smtp": "base store accounts filter recovery/state",
    "imap": "base store accounts filter",
    "web": "base store accounts filter smtp",
    "murder-proxy": "base store accounts imap",
    "migrate": "base store accounts filter imap/client imap/proto admin/api admin/cli admin/host"
    " murder-proxy/connector murder-proxy/sessions recovery/plan",
    "admin": "base store accounts filter smtp web/acme migrate/config migrate/formats"
    " migrate/mailbox murder-proxy/connector murder-proxy/sessions recovery/state",
    "backup": "base store accounts filter/sieve smtp/mailauth migrate/formats admin/api admin/cli"
    " admin/host migrate/mailbox recovery/plan recovery/state",
    "recovery": "base store accounts admin/api admin/cli admin/host backup",
    "mailrook": "base store accounts filter smtp imap web murder-proxy migrate admin backup"
    " recovery",
    "tests": "base store accounts filter smtp imap migrate/formats admin/cli mailrook",
}

# Further imports for dev-dependencies only. They rebuild tests, but not the program.
TEST_IMPORTS: Table = {
    "store": "accounts/auth accounts/sasl imap/server",
    "filter": "smtp/sender smtp/server",
    "imap": "tests",
    "murder-proxy": "filter/sieve-store",
    "migrate": "imap/test-providers tests",
    "tests": "admin/api",
}

# Large crates that change often, and the only crates that may import them, even for tests.
IMPORTERS: Table = {
    "admin/server": "admin/cluster admin/health mailrook",
    "imap/server": "imap/managesieve murder-proxy mailrook store/client tests/fuzz",
}


class Edge(NamedTuple):
    """Dependency of one crate on another. Crates are named by their directories."""

    crate: str
    dependency: str
    is_dev: bool


def area(crate: str) -> str:
    return crate.split("/")[0]


def read_edges(root: Path) -> list[Edge]:
    """Lists the dependencies on local crates: of any kind, for any target, under any name."""
    command = ["cargo", "metadata", "--no-deps", "--offline", "--format-version", "1"]
    cargo = subprocess.run(command, cwd=root, stdout=subprocess.PIPE, check=False)
    if cargo.returncode != 0:
        sys.exit("cannot read the workspace's manifests")
    metadata = json.loads(cargo.stdout)
    top = metadata["workspace_root"]
    edges = {
        Edge(
            os.path.relpath(Path(package["manifest_path"]).parent, top),
            os.path.relpath(dependency["path"], top),
            dependency["kind"] == "dev",
        )
        for package in metadata["packages"]
        for dependency in package["dependencies"]
        if "path" in dependency
    }
    return sorted(edges)


def entries(table: Table) -> set[tuple[str, str]]:
    return {(key, value) for key, values in table.items() for value in values.split()}


def find_problems(
    edges: list[Edge], imports: Table, test_imports: Table, importers: Table
) -> Iterator[str]:
    """Describes each edge that the tables forbid, and each entry that no edge needs."""
    allowed = {
        "IMPORTS": entries(imports),
        "TEST_IMPORTS": entries(test_imports),
        "IMPORTERS": entries(importers),
    }
    unused = {name: set(table) for name, table in allowed.items()}
    for crate, dependency, is_dev in edges:
        found = f"{crate}/Cargo.toml: {'dev-' if is_dev else ''}dependency on {dependency}"
        unused["IMPORTERS"].discard((dependency, crate))
        if dependency in importers and (dependency, crate) not in allowed["IMPORTERS"]:
            yield (
                f"{found}, which only {', '.join(importers[dependency].split())} may import. "
                f"Move what you need out of {dependency}, into a crate that both can import"
            )
            continue
        if area(crate) == area(dependency):
            continue
        permits = {(area(crate), area(dependency)), (area(crate), dependency)}
        name = "TEST_IMPORTS" if is_dev else "IMPORTS"
        unused[name] -= permits - allowed["IMPORTS"] if is_dev else permits
        if not permits & (allowed["IMPORTS"] | allowed[name]):
            yield (
                f"{found}, which the area {area(crate)} may not import. Move the code to an area "
                f"that both may import, or, if the design needs this edge, add it to {name} in "
                ".ci/check_areas.py"
            )
    for name, table in unused.items():
        for key, value in sorted(table):
            yield f'.ci/check_areas.py: {name}["{key}"] no longer needs {value}: remove it'


def main() -> int:
    problems = list(find_problems(read_edges(Path.cwd()), IMPORTS, TEST_IMPORTS, IMPORTERS))
    for problem in problems:
        print(problem, file=sys.stderr)
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
