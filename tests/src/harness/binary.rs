//! The program under test. Cargo builds a binary only for the tests of its own package, so the one
//! in the target directory may be stale: this module asks cargo for a current one.

use std::env;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use serde_json::Value;

/// Prefixes of the variables in which cargo describes the running package. Build scripts such as
/// aws-lc-sys's watch them, so a cargo that inherited them would rebuild most of the workspace.
const PACKAGE_VARIABLES: [&str; 2] = ["CARGO_MANIFEST_", "CARGO_PKG_"];

/// Path of the program under test: `MAILROOK_BIN`, or else a build of the current sources.
pub fn mailrook_bin() -> io::Result<PathBuf> {
    static BUILT: OnceLock<io::Result<PathBuf>> = OnceLock::new();
    match env::var_os("MAILROOK_BIN").map(PathBuf::from) {
        Some(path) if path.is_file() => Ok(path),
        Some(path) => Err(io::Error::other(format!(
            "MAILROOK_BIN: {} is not a file; name a mailrook binary, or unset it",
            path.display()
        ))),
        None => BUILT.get_or_init(build).as_ref().cloned().map_err(|error| {
            io::Error::other(format!(
                "cannot build mailrook: {error}; to use an existing binary, set MAILROOK_BIN"
            ))
        }),
    }
}

fn build() -> io::Result<PathBuf> {
    let cargo = env::var_os("CARGO").ok_or_else(|| io::Error::other("not started by cargo"))?;
    let output = build_command(Path::new(&cargo), &env::current_exe()?)
        .ok_or_else(|| io::Error::other("not running from a target directory"))?
        .stderr(Stdio::inherit())
        .output()?;
    if !output.status.success() {
        return Err(io::Error::other(format!("cargo failed ({})", output.status)));
    }
    String::from_utf8_lossy(&output.stdout)
        .lines()
        .rev()
        .filter_map(|line| serde_json::from_str::<Value>(line).ok())
        .find_map(|message| message["executable"].as_str().map(PathBuf::from))
        .ok_or_else(|| io::Error::other("cargo reported no executable"))
}

/// Command that builds the program with the profile and target directory of `caller`, which is
/// `TARGET/PROFILE/build/CRATE/HASH/out/TEST` or `TARGET/PROFILE/mailrook-bench`.
fn build_command(cargo: &Path, caller: &Path) -> Option<Command> {
    let is_test = caller.parent()?.ends_with("out");
    let directory = caller.ancestors().nth(if is_test { 5 } else { 1 })?;
    let profile = match directory.file_name()?.to_str()? {
        "debug" => "dev",
        name => name,
    };
    let mut command = Command::new(cargo);
    command
        .args(["build", "--locked", "--message-format=json-render-diagnostics"])
        .args(["--profile", profile, "--target-dir"])
        .arg(directory.parent()?)
        .args(["--bin", "mailrook", "-p", "mailrook"]);
    // Tests reuse the build of `cargo test --workspace`. Benchmarks measure the packaged features.
    if is_test {
        command.args(["-p", "mailrook-test-features"]);
    }
    for (name, _) in env::vars_os() {
        let text = name.to_string_lossy();
        if PACKAGE_VARIABLES.iter().any(|prefix| text.starts_with(prefix)) {
            command.env_remove(&name);
        }
    }
    Some(command)
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;

    use super::*;

    #[test]
    fn program_is_built_with_the_profile_and_target_directory_of_its_caller() {
        for (caller, options, has_test_features) in [
            ("/t/debug/build/tests/1/out/wire-1", "--profile dev --target-dir /t ", true),
            ("/debug/long/build/tests/1/out/wire-1", "--profile long --target-dir /debug ", true),
            ("/t/release/mailrook-bench", "--profile release --target-dir /t ", false),
        ] {
            let command = build_command(Path::new("cargo"), Path::new(caller)).unwrap();
            let words: Vec<_> = command.get_args().map(OsStr::to_string_lossy).collect();
            let line = words.join(" ");
            assert!(line.contains(options), "{line}");
            assert_eq!(line.contains("mailrook-test-features"), has_test_features);
        }
    }

    #[test]
    fn profile_is_found_from_the_real_path_of_a_test() {
        let command = build_command(Path::new("cargo"), &env::current_exe().unwrap()).unwrap();
        let profile = command.get_args().skip_while(|word| *word != "--profile").nth(1).unwrap();
        assert!(["dev", "long", "release"].iter().any(|known| profile == *known), "{profile:?}");
    }

    #[test]
    fn build_does_not_inherit_the_package_variables() {
        let command =
            build_command(Path::new("cargo"), Path::new("/t/debug/mailrook-bench")).unwrap();
        // Both cargo and `side_by_side.py` set it.
        let removed = (OsStr::new("CARGO_MANIFEST_DIR"), None);
        assert!(command.get_envs().any(|change| change == removed));
    }
}
