"""Tests of `.ci/check_areas.py`. `tests/tests/system/runner.rs` runs them."""

import runpy
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
SCRIPT = ROOT / ".ci/check_areas.py"


class PlantedImports(unittest.TestCase):
    """Each test edits a copy of the workspace's manifests."""

    def setUp(self):
        self.copy = Path(tempfile.mkdtemp())
        self.addCleanup(shutil.rmtree, self.copy)
        shutil.copy(ROOT / "Cargo.toml", self.copy)
        members = (ROOT / "Cargo.toml").read_text().split("\nmembers = [")[1].split("]")[0]
        for crate in members.split('"')[1::2]:
            # Cargo only checks that the files of the targets exist.
            for pattern in ("src/lib.rs", "src/main.rs", "tests/*.rs", "tests/*/main.rs"):
                for source in (ROOT / crate).glob(pattern):
                    stub = self.copy / source.relative_to(ROOT)
                    stub.parent.mkdir(parents=True, exist_ok=True)
                    stub.touch()
            shutil.copy(ROOT / crate / "Cargo.toml", self.copy / crate)

    def plant(self, crate: str, table: str, dependency: str):
        with open(self.copy / crate / "Cargo.toml", "a") as manifest:
            manifest.write(f"\n[{table}]\n{dependency}\n")

    def check(self) -> tuple[int, str]:
        result = subprocess.run([SCRIPT], cwd=self.copy, capture_output=True, text=True)
        return result.returncode, result.stderr

    def assert_fails_with(self, *starts: str):
        code, said = self.check()
        self.assertEqual((code, len(said.splitlines())), (1, len(starts)), said)
        for start in starts:
            self.assertTrue(any(line.startswith(start) for line in said.splitlines()), said)

    def test_workspace_passes(self):
        self.assertEqual(self.check(), (0, ""))

    def test_new_edge_fails_however_it_is_declared(self):
        tables = {
            "base/cache": "dependencies",
            "base/dns": "build-dependencies",
            "base/mime": "target.'cfg(windows)'.dependencies",
        }
        for crate, table in tables.items():
            self.plant(crate, f"{table}.mailrook-sieve", "workspace = true")
        renamed = 'package = "mailrook-sieve"\npath = "../../filter/sieve"'
        self.plant("base/net", "dependencies.scripts", renamed)
        self.plant("base/types", "dev-dependencies.mailrook-sieve", "workspace = true")
        refusal = "dependency on filter/sieve, which the area base may not import"
        self.assert_fails_with(
            *(f"{crate}/Cargo.toml: {refusal}" for crate in [*tables, "base/net"]),
            f"base/types/Cargo.toml: dev-{refusal}",
        )

    def test_named_crate_does_not_allow_its_area(self):
        self.plant("migrate/sync", "dependencies.mailrook-doctor", "workspace = true")
        self.assert_fails_with("migrate/sync/Cargo.toml: dependency on admin/doctor, which")

    def test_edge_for_tests_does_not_allow_a_dependency(self):
        self.plant("filter/rules", "dependencies.mailrook-sender", "workspace = true")
        self.assert_fails_with("filter/rules/Cargo.toml: dependency on smtp/sender, which")

    def test_admin_server_has_only_its_named_importers(self):
        self.plant("admin/cli", "dependencies.mailrook-admin-server", "workspace = true")
        self.plant("backup/service", "dev-dependencies.mailrook-admin-server", "workspace = true")
        self.assert_fails_with(
            "admin/cli/Cargo.toml: dependency on admin/server, which only",
            "backup/service/Cargo.toml: dev-dependency on admin/server, which only",
        )

    def test_unused_entry_fails(self):
        manifest = self.copy / "admin/health/Cargo.toml"
        manifest.write_text(manifest.read_text().replace("mailrook-acme.workspace = true\n", ""))
        self.assert_fails_with('.ci/check_areas.py: IMPORTS["admin"] no longer needs web/acme')


class Tables(unittest.TestCase):
    def test_whole_areas_are_imported_in_one_direction(self):
        earlier = set()
        for area, imports in runpy.run_path(str(SCRIPT))["IMPORTS"].items():
            self.assertLessEqual({it for it in imports.split() if "/" not in it}, earlier, area)
            earlier.add(area)


if __name__ == "__main__":
    unittest.main()
