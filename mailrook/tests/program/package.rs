//! The Debian packages: well-formed, and usable by an administrator.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

/// Runs a command that must succeed; returns its output and errors.
fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&text).into_owned();
    assert!(
        output.status.success(),
        "{command:?}: {}\n{text}",
        output.status
    );
    text
}

#[test]
fn the_packages_are_right_and_live_well() {
    let folder = tempfile::tempdir().unwrap();
    // The package has no debug information, but dwz would optimise all of it before it is removed.
    let stripped = tempfile::tempdir().unwrap();
    let program = stripped.path().join("mailrook");
    run(Command::new("strip")
        .args(["--strip-debug", "-o"])
        .arg(&program)
        .arg(env!("CARGO_BIN_EXE_mailrook")));
    // Relative to the folder where cargo runs tests.
    run(Command::new("dist/package.sh")
        .arg("--trial")
        .arg(&program)
        .arg(folder.path()));
    let entries = folder.path().read_dir().unwrap();
    let packages: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    assert_eq!(packages.len(), 2, "{packages:?}");

    // Test builds link RocksDB dynamically, from a folder of this machine.
    let suppressed = "custom-library-search-path";
    // These checks are slow, and none of their tags is an error.
    let skipped = "binaries/spelling,files/contents/line-length,files/encoding";
    run(Command::new("lintian")
        .args(["--dont-check-part", skipped])
        .args(["--fail-on", "error", "--suppress-tags", suppressed])
        .args(&packages));

    let is_root = rustix::process::geteuid().is_root();
    assert!(is_root, "[skip: needs root to install the packages]");
    let isolated = ["--mount", "--net", "--pid", "--fork", "--kill-child"];
    let scripts = Path::new("tests/program/package");
    let text = run(Command::new("unshare")
        .args(isolated)
        .arg(scripts.join("root.sh"))
        .arg(scripts.join("life.sh"))
        .arg(folder.path())
        // The mount point is below the temporary folder, and removed with it.
        .env("TMPDIR", folder.path()));
    assert!(text.contains("\nall is well\n"), "{text}");
}
