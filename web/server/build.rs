//! Embeds the webmail and the admin console: the folder that `MAILROOK_WEBMAIL` names, or else `web/client/dist`. With
//! neither, a release build (such as `cargo install`) builds it with npm, or fails. A debug build gets a page
//! that says how to add it.
//!
//! `web/client/build.mjs` writes the folder, and `files.tsv` in it: a line for each file, with its name, media type,
//! digest, caching and policy. The subfolder `console` has the same layout.

use std::{
    env, fs, io,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

const LIST: &str = "files.tsv";

/// Inputs of the webmail's build, relative to `web/client`.
const SOURCES: [&str; 5] =
    ["src", "build.mjs", "package.json", "package-lock.json", "tsconfig.json"];

/// Line of `files.tsv` for the placeholder page of a binary built without the client.
const WITHOUT_CLIENT: &str = "index.html\ttext/html; charset=utf-8\twithout-client\tno-cache\tdefault-src 'none'; \
                              style-src 'unsafe-inline'; frame-ancestors 'none'";

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-env-changed=MAILROOK_WEBMAIL");
    let home = Path::new(env!("CARGO_MANIFEST_DIR"));
    let client = home.join("../client");
    let out = PathBuf::from(env::var_os("OUT_DIR").ok_or(io::ErrorKind::NotFound)?);
    let named = env::var_os("MAILROOK_WEBMAIL").map(PathBuf::from);
    let mut folder = named.clone().unwrap_or_else(|| client.join("dist"));
    // Cargo reruns the script in every build while a watched path is missing.
    let mut inputs = vec![folder.clone()];
    let is_missing = named.is_none() && !folder.join(LIST).exists();
    let is_release = env::var("PROFILE").is_ok_and(|profile| profile == "release");
    if is_missing && is_release {
        folder = build_with_npm(&client, &out.join("client")).map_err(|error| {
            io::Error::other(format!(
                "cannot build the webmail, which needs Node.js 26 and npm: {error}"
            ))
        })?;
        inputs = SOURCES.map(|name| client.join(name)).into();
    } else if is_missing {
        println!(
            "cargo::warning=building without the webmail and the admin console; to add them, run \
             `./mailrook-dev setup`, or `npm ci && npm run build` in web/client"
        );
        // The parent changes when `dist` appears.
        inputs = vec![client];
    }
    for input in inputs {
        println!("cargo::rerun-if-changed={}", input.display());
    }
    let list = folder.join(LIST);
    let files: String = match fs::read_to_string(&list) {
        Ok(lines) => lines.lines().map(|line| entry(&folder, line)).collect(),
        Err(error) if named.is_none() && error.kind() == io::ErrorKind::NotFound => {
            entry(&home.join("src/assets/without-client"), WITHOUT_CLIENT)
        }
        Err(error) => {
            let text = format!("MAILROOK_WEBMAIL: cannot read {}: {error}", list.display());
            return Err(io::Error::new(error.kind(), text));
        }
    };
    fs::write(out.join("files.rs"), format!("&[{files}]"))?;
    let console = console_entries(home, &folder.join("console"))?;
    fs::write(out.join("console_files.rs"), format!("&[{console}]"))
}

/// Files of the admin console as expressions, or the placeholder page if it was not built.
fn console_entries(home: &Path, folder: &Path) -> io::Result<String> {
    match fs::read_to_string(folder.join(LIST)) {
        Ok(lines) => Ok(lines.lines().map(|line| entry(folder, line)).collect()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            Ok(entry(&home.join("src/assets/without-client"), WITHOUT_CLIENT))
        }
        Err(error) => Err(error),
    }
}

/// Builds the webmail in a copy of its sources, as a build script must not write to its sources. Returns the folder
/// with the result.
fn build_with_npm(client: &Path, copy: &Path) -> io::Result<PathBuf> {
    if copy.exists() {
        fs::remove_dir_all(copy)?;
    }
    fs::create_dir(copy)?;
    let run = |program: &str, command: &mut Command| {
        // Cargo reads this script's standard output as instructions.
        let status = command.current_dir(copy).stdout(Stdio::null()).status();
        match status {
            Ok(status) if status.success() => Ok(()),
            Ok(status) => Err(io::Error::other(format!("{program} failed ({status})"))),
            Err(error) => Err(io::Error::other(format!("cannot run {program}: {error}"))),
        }
    };
    let sources = SOURCES.map(|name| client.join(name));
    run("cp", Command::new("cp").arg("-RL").args(sources).arg("."))?;
    let install = ["ci", "--omit=dev", "--engine-strict", "--no-audit", "--no-fund"];
    run("npm ci", Command::new("npm").args(install))?;
    run("node build.mjs", Command::new("node").arg("build.mjs"))?;
    Ok(copy.join("dist"))
}

/// Formats one file as a Rust expression.
fn entry(folder: &Path, line: &str) -> String {
    let mut fields = line.split('\t');
    let mut field = || fields.next().unwrap_or_default();
    let (name, media_type, digest, caching, policy) = (field(), field(), field(), field(), field());
    let path = folder.join(name).display().to_string();
    let brotli = format!("{path}.br");
    let compressed = if Path::new(&brotli).exists() {
        format!("Some(include_bytes!({brotli:?}))")
    } else {
        "None".to_owned()
    };
    format!(
        "File {{ name: {name:?}, media_type: {media_type:?}, digest: {digest:?}, caching: {caching:?}, \
         policy: {policy:?}, plain: include_bytes!({path:?}), compressed: {compressed} }},"
    )
}
