//! Training of spam filters from files, and checks of its progress.

use std::fs;
use std::io;
use std::thread;
use std::time::Duration;

use mailrook_tests::harness::Node;
use tempfile::TempDir;

use super::system::System;

/// Longer than the server takes to apply a batch of verdicts, and to load the new model.
const SETTLE: Duration = Duration::from_secs(6);
/// Two minutes.
const SETTLE_ROUNDS_MAX: usize = 20;

/// Writes each message to a file in a new folder.
pub(crate) fn message_files(texts: impl Iterator<Item = impl AsRef<[u8]>>) -> io::Result<TempDir> {
    let folder = tempfile::Builder::new().prefix("mailrook-bench-").tempdir()?;
    for (number, text) in texts.enumerate() {
        fs::write(folder.path().join(format!("{number:05}.eml")), text)?;
    }
    Ok(folder)
}

/// Runs `bayes train` with these options.
pub(crate) fn train(node: &Node, options: &[&str], files: &TempDir) -> io::Result<()> {
    let path = files.path().to_string_lossy();
    let output = node.command(&[&["bayes", "train", &path], options].concat())?;
    match output.status.success() {
        true => Ok(()),
        false => Err(io::Error::other(format!("bayes train: {output:?}"))),
    }
}

/// Fails if a load that should avoid training has taught Mailrook any ham.
pub(crate) fn check_untrained(system: &System) -> io::Result<()> {
    // Earlier releases learn from other actions.
    if system.is_baseline {
        return Ok(());
    }
    let stats = system.mailrook().and_then(|node| node.json_at(0, &["bayes", "stats"]).ok());
    match stats.and_then(|stats| stats["ham"].as_u64()) {
        None | Some(0) => Ok(()),
        Some(ham) => Err(io::Error::other(format!(
            "the load trained {ham} ham messages, and should train none"
        ))),
    }
}

/// Waits until the site-wide model stops growing, and describes its size.
pub(crate) fn await_training(node: &Node) -> io::Result<String> {
    let mut last = String::new();
    for _ in 0..SETTLE_ROUNDS_MAX {
        let stats = node.json_at(0, &["bayes", "stats"])?;
        let size = format!("{} spam and {} ham", stats["spam"], stats["ham"]);
        if size == last {
            return Ok(size);
        }
        last = size;
        thread::sleep(SETTLE);
    }
    Err(io::Error::other(format!("training does not end: {last}")))
}
