//! Dovecot's full-text index, and a cache of indexed mailboxes, as indexing takes minutes.

use std::env;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use mailrook_tests::corpus::Message;
use mailrook_tests::peer::{Peer, install_packages, run_command, versions};
use sha2::{Digest, Sha256};

/// Environment variable with the directory that keeps indexed mailboxes between runs.
const CACHE: &str = "MAILROOK_BENCH_CACHE";
const PLUGIN: &str = "/usr/lib/dovecot/modules/lib21_fts_xapian_plugin.so";
/// N-gram lengths are those of the plugin's README. With `fts_enforced`, a search fails instead of
/// scanning. Headers would more than double the indexing time, and no searched word is in them.
const SETTINGS: &str = "mail_plugins = fts fts_xapian\n\
    plugin {\n fts = xapian\n fts_xapian = partial=3 full=20\n fts_enforced = yes\n fts_header_excludes = *\n}\n";

/// Turns the plugin on.
pub(super) fn enable(peer: &mut Peer) -> io::Result<()> {
    install_packages(&[PLUGIN], &["dovecot-fts-xapian"])?;
    peer.add_settings(SETTINGS)
}

/// Gives the first account an indexed INBOX with these messages: from the cache, or by `append`.
pub(super) fn fill(
    peer: &Peer,
    messages: &[Message],
    append: impl FnOnce() -> io::Result<()>,
) -> io::Result<()> {
    cached(peer, "", messages, || {
        append()?;
        index(peer)
    })
}

/// Indexes the new mail in the first account's INBOX.
pub(super) fn index(peer: &Peer) -> io::Result<()> {
    peer.doveadm(&["index", "-u", &peer.accounts()[0].user, "INBOX"])
}

/// Restores the peer's mail and index from the cache, or runs `build` and keeps its result.
/// `parameters` and `messages` identify the entry.
pub(super) fn cached(
    peer: &Peer,
    parameters: &str,
    messages: &[Message],
    build: impl FnOnce() -> io::Result<()>,
) -> io::Result<()> {
    let entry = cache_entry(parameters, messages);
    if let Some(entry) = entry.as_ref().filter(|entry| entry.exists()) {
        return copy(entry, &peer.mail_folder());
    }
    build()?;
    let Some(entry) = entry else {
        return Ok(());
    };
    // An interrupted copy must not become an entry.
    let partial = entry.with_extension(std::process::id().to_string());
    fs::create_dir_all(&partial)?;
    copy(&peer.mail_folder(), &partial)?;
    fs::rename(partial, entry)
}

fn cache_entry(parameters: &str, messages: &[Message]) -> Option<PathBuf> {
    let cache = PathBuf::from(env::var_os(CACHE)?);
    let mut digest = Sha256::new_with_prefix(versions() + SETTINGS + parameters);
    for message in messages {
        digest.update(&message.bytes);
    }
    Some(cache.join(hex::encode(digest.finalize())))
}

/// Copies the contents of a directory, with their owners.
fn copy(from: &Path, to: &Path) -> io::Result<()> {
    run_command(Command::new("/bin/cp").arg("-aT").args([from, to]))
}
