"""Tests of `mailrook-dev` and `.ci/run`, on a copy with fake tools and without dpkg.

`tests/tests/system/runner.rs` runs them.
"""

import json
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parent.parent
COPIED = """mailrook-dev .ci/run .ci/lint-and-compile Cargo.toml Cargo.lock tests/packages.txt
store/rocksdb/Cargo.lock"""
REAL = """awk bash cat chmod cp cut date diff dirname find flock grep head ln mkdir mktemp mv
nproc realpath rm sed sha256sum sort touch xargs"""
WITHOUT_EFFECT = "ar c++ clang curl git make npm openssl pkg-config python3 tar weed"
# Prints its arguments, and the configuration that the real one would find.
CARGO = """
echo "cargo $* incremental=$CARGO_INCREMENTAL jobs=$CARGO_BUILD_JOBS." >&2
[ ! -e .cargo/config.toml ] || echo "with config.toml" >&2
[ "$1" != test ] || cat messages.json
for target in "$CARGO_TARGET_DIR" "$MAILROOK_CACHE/released/target"; do
    mkdir -p "$target/debug"
    echo 'echo started "$@"' >"$target/debug/mailrook"
    chmod +x "$target/debug/mailrook"
done
"""
NODE = '[ $1 != --version ] || {{ echo {version}; exit; }}; mkdir -p "$2"; echo node {version} >&2'
FAKES = {
    "bin/cargo": CARGO,
    "bin/id": "echo 1000",
    "bin/micromamba": 'mkdir -p "$5/lib" && touch "$5/lib/librocksdb.so"',
    "bin/node": NODE.format(version="v26.0.0"),
    "bin/rustc": "echo rustc 9.0.0",
    "store/rocksdb/build.sh": "",
    "tests/clients/install.sh": "",
    "tests/side_by_side.py": "echo tests ran",
    "web/client/build.mjs": "",
    "web/client/package.json": "",
    "web/client/package-lock.json": "",
    "web/client/src/main.ts": "",
}


class Script(unittest.TestCase):
    def setUp(self):
        self.home = Path(tempfile.mkdtemp())
        self.addCleanup(shutil.rmtree, self.home)
        self.clone = self.home / "clone"
        for name in COPIED.split():
            shutil.copy(REPOSITORY / name, self.path(name))
        for name in REAL.split():
            self.path(f"bin/{name}").symlink_to(shutil.which(name))
        for name in WITHOUT_EFFECT.split():
            self.fake(f"bin/{name}", "")
        for name, script in FAKES.items():
            self.fake(name, script)
        target = {"src_path": f"{self.clone}/tests/tests/upgrade.rs"}
        message = {"target": target, "executable": f"{self.clone}/upgrade"}
        self.path("messages.json").write_text(json.dumps(message, separators=(",", ":")))

    def path(self, name: str) -> Path:
        (self.clone / name).parent.mkdir(parents=True, exist_ok=True)
        return self.clone / name

    def fake(self, name: str, script: str):
        self.path(name).write_text(f"#!/bin/sh\n{script}\n")
        self.path(name).chmod(0o755)

    def call(self, *arguments: str, status: int = 0, program: str = "mailrook-dev") -> str:
        environment = {
            "PATH": self.clone / "bin",
            "LIBCLANG_PATH": self.home,
            "MAILROOK_CACHE": self.home / "cache",
            "TMPDIR": self.home,
        }
        command = [self.clone / program, *arguments]
        done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
        self.assertEqual(done.returncode, status, done.stderr)
        return done.stderr + done.stdout

    def test_only_the_system_tier_and_packages_need_dpkg(self):
        self.assertIn("started dev --json", self.call("run", "--json"))
        self.assertIn("tests ran", self.call("test"))
        self.assertIn("cargo clippy", self.call("fix"))
        self.assertIn("Debian is needed", self.call("test", "--system", status=1))
        self.assertIn("Debian is needed", self.call("package", status=1))

    def test_missing_programs_are_named_for_each_distribution(self):
        self.path("bin/c++").unlink()
        self.path("bin/python3").unlink()
        output = self.call("test", status=1)
        self.assertIn("apt-get install --no-install-recommends g++ python3\n", output)
        self.assertIn("dnf install gcc-c++ python3\n", output)
        self.assertIn("pacman -S --needed gcc python\n", output)

    def test_old_node_is_replaced_or_refused(self):
        self.fake("bin/node", NODE.format(version="v18.20.4"))
        self.fake("new-node", NODE.format(version="v26.10.0"))
        self.path("bin/micromamba").unlink()
        self.assertIn("https://nodejs.org", self.call("run", status=1))
        fetch = f'mkdir -p "$5/bin" && cp {self.clone}/new-node "$5/bin/node"'
        self.fake("bin/micromamba", f"{FAKES['bin/micromamba']} && {fetch}")
        self.assertIn("node v26.10.0", self.call("run"))

    def test_setup_does_not_affect_release_builds(self):
        self.call("setup")
        self.call("setup")
        self.assertIn("-rpath", self.path(".cargo/config.toml").read_text())
        self.assertIn("with config.toml", self.call("run"))
        self.assertNotIn("with config.toml", self.call("build"))

    def test_only_ci_and_packages_turn_incremental_compilation_off(self):
        self.fake("in-ci", f'CI=true exec {self.clone}/mailrook-dev "$@"')
        self.assertIn("incremental= ", self.call("run"))
        self.assertIn("incremental= ", self.call("test"))
        self.assertIn("incremental=0 ", self.call("test", program="in-ci"))
        self.assertIn("incremental=0 ", self.call("build"))

    def test_bench_measures_the_optimised_profile_unless_asked_for_the_release(self):
        tool = '"$CARGO_TARGET_DIR/$profile/mailrook-bench"'
        script = f"""for profile in optimised release; do
            mkdir -p "$CARGO_TARGET_DIR/$profile"
            echo 'echo "$MAILROOK_BIN" "$@"' >{tool} && chmod +x {tool}
        done
        echo "$* cflags=$EXTRA_CFLAGS incremental=$CARGO_INCREMENTAL." """
        self.fake("bin/cargo", script)
        output = self.call("bench", "--list")
        expected = "--profile optimised -p mailrook --bin mailrook cflags= incremental=."
        self.assertIn(expected, output)
        self.assertIn("/optimised/mailrook --list\n", output)
        self.assertIn("-dist/release/mailrook --list\n", self.call("bench", "--release", "--list"))

    def test_build_jobs_fit_the_memory_and_its_cgroup_limit(self):
        for name in ["bin/cat", "bin/nproc"]:
            self.path(name).unlink()
        self.fake("bin/nproc", "echo 10")
        for gib, limit, command, jobs in [
            (64, "max", "build", ""),
            (8, "max", "build", 2),
            (8, 2**63 - 4096, "run", 4),
            (64, 6 << 30, "build", 2),
            (1, "max", "run", 1),
        ]:
            memory = f'echo "MemTotal: {gib << 20} kB"; echo {limit}; exit 1'
            real = f'exec {shutil.which("cat")} "$@"'
            self.fake("bin/cat", f'[ "$1" = /proc/meminfo ] || {real}\n{memory}')
            self.assertIn(f"jobs={jobs}.", self.call(command))
        self.fake("chosen", f'CARGO_BUILD_JOBS=7 exec {self.clone}/mailrook-dev "$@"')
        self.assertIn("jobs=7.", self.call("build", program="chosen"))

    def test_arm64_release_runs_with_any_page_size(self):
        self.fake("bin/cargo", 'echo "page=$JEMALLOC_SYS_WITH_LG_PAGE."')
        for machine, expected in [("aarch64", "page=16."), ("x86_64", "page=.")]:
            self.fake("on-machine", f'HOSTTYPE={machine} exec {self.clone}/mailrook-dev "$@"')
            self.assertIn(expected, self.call("build", program="on-machine"))

    def test_own_cargo_configuration_is_kept_and_used(self):
        self.path(".cargo/config.toml").write_text("[alias]\n")
        self.assertIn("target-dir", self.call("setup", status=1))
        self.assertEqual(self.path(".cargo/config.toml").read_text(), "[alias]\n")
        self.assertIn("with config.toml", self.call("build"))

    def test_long_tier_builds_the_releases_only_for_the_upgrade_tests(self):
        self.fake("bin/dpkg-query", "echo install ok installed")
        self.fake("bin/apt-get", "")
        self.fake("bin/dpkg-deb", "")
        self.fake("upgrade", "")
        self.assertNotIn("Building the binary of", self.call("test", "--long", "imap"))
        self.fake("upgrade", "echo cluster_of_the_previous_release: test")
        self.assertIn("Building the binary of", self.call("test", "--long", "previous_release"))

    def test_part_builds_and_installs_only_what_it_needs(self):
        self.fake("upgrade", "")
        self.fake("bin/dpkg-query", "echo install ok installed")
        self.fake("tests/side_by_side.py", 'echo ran "$@"')
        self.fake("tests/long_parts.py", "echo dev; echo program; echo --test=upgrade")
        output = self.call("test", "--long=upgrade")
        self.assertIn("cargo build --profile dev ", output)
        self.assertRegex(output, "cargo test --profile dev .*--test=upgrade -p mailrook ")
        self.assertRegex(output, r"ran --tier long --part=upgrade \S+\n")
        self.assertNotIn("clients", output)

        self.fake("tests/long_parts.py", "echo dev; echo clients node; echo")
        output = self.call("test", "--long=webmail")
        self.assertRegex(output, "(?s)Preparing the clients.*ran .*--test-browser")
        self.assertNotIn("cargo test", output)

        self.fake("tests/long_parts.py", "exit 1")
        self.assertNotIn("cargo", self.call("test", "--long=unknown", status=1))

    def test_ci_lints_every_target_while_it_builds_the_tests(self):
        self.path("mailrook-dev").rename(self.path("real"))
        self.fake("mailrook-dev", '[ "$*" != test ] || exec ./real "$@"')
        self.fake("bin/cargo", 'echo "cargo $* with $RUSTC_WORKSPACE_WRAPPER" >&2')
        wrapper, output = ".ci/lint-and-compile", self.call(program=".ci/run")
        self.assertRegex(output, rf"--workspace --no-run \S+ with \S+{wrapper}")

        self.fake("bin/rustc", 'echo rustc "$@"')
        self.fake("bin/clippy-driver", 'echo clippy "$@"')
        self.fake("in-crate", f'CARGO_MANIFEST_DIR={self.home} exec {self.clone}/{wrapper} "$@"')
        for manifest, arguments, compiler in [
            ("", "--crate-name mailrook_kv lib.rs --crate-type lib", "rustc"),
            ("", "--crate-name mailrook main.rs --crate-type bin", "rustc"),
            ("", "--crate-name mailrook_kv lib.rs --test", "clippy"),
            ("", "--crate-name echo echo.rs --crate-type bin", "clippy"),
            ("test = false", "--crate-name mailrook_kv lib.rs --crate-type lib", "clippy"),
        ]:
            (self.home / "Cargo.toml").write_text(manifest)
            output = self.call("rustc", *arguments.split(), program="in-crate")
            self.assertRegex(output, rf"^{compiler} .* -D warnings\n$")

    def test_ci_runs_both_tiers_and_prints_their_times_after_a_failure(self):
        self.path("mailrook-dev").rename(self.path("real"))
        self.fake("mailrook-dev", '[ "$*" != test ] || exec ./real "$@"')
        self.fake("tests/side_by_side.py", "exit 3")
        output = self.call(program=".ci/run", status=3)
        stages = ["Building the tests", "Running the tests"]
        for stage in ["check", r"test \(failed\)", *stages, "test --system"]:
            self.assertRegex(output, rf"\d:\d\d +{stage}\n")


if __name__ == "__main__":
    unittest.main()
