//! Folder names: as directories, and in the list of subscriptions.

use std::{
    ffi::OsString,
    io::{self, Write},
    path::{Path, PathBuf},
};

use mailrook_imap_proto::utf7;
use mailrook_types::MailboxName;

use crate::{Format, Levels, Problem, Source, files, mbox::starts_like_mail};

/// Escapes for characters that are not allowed in a folder's directory name: in hex by Dovecot's
/// listescape plugin, and in octal by Courier 5.
const ESCAPES: [(u8, &str, &str); 5] = [
    (b'\\', "\\5c", "\\134"),
    (b'.', "\\2e", "\\056"),
    (b'/', "\\2f", "\\057"),
    (b'~', "\\7e", "\\176"),
    (b':', "\\3a", "\\072"),
];

/// Returns the Maildir in `path` if that is a home directory, and otherwise `path`.
pub(crate) fn find_root(path: PathBuf) -> PathBuf {
    let in_home = path.join("Maildir");
    match !is_folder(&path) && is_folder(&in_home) {
        true => in_home,
        false => path,
    }
}

/// Adds the folders and subscriptions of the Maildir at `root`.
pub(crate) fn find_folders(root: &Path, source: &mut Source) -> Result<(), Problem> {
    if !root.is_dir() {
        return Err(Problem::at(root, "not a directory; for an mbox file, use mbox:FILE"));
    }
    let mut pending: Vec<(PathBuf, Levels)> = vec![(root.to_owned(), Levels::new())];
    let mut strays = Vec::new();
    while let Some((directory, levels)) = pending.pop() {
        let Some(entries) = source.list(root, &directory)? else { continue };
        let mut has_messages = false;
        for (name, kind) in entries {
            let (path, name) = (directory.join(&name), name.as_encoded_bytes());
            if matches!(name, b"cur" | b"new" | b"tmp") && !is_folder(&path) {
                has_messages |= name != b"tmp";
                for child in check_unread(&path, source) {
                    let own = vec![name.to_vec(), decode_level(child.as_encoded_bytes())];
                    pending.push((path.join(child), [levels.clone(), own].concat()));
                }
            } else if name == b"courierimapkeywords" && !is_folder(&path) {
                // It may have a file for each message, and holds no folder.
            } else if kind.is_dir() || (kind.is_symlink() && is_folder(&path)) {
                let own = match name.strip_prefix(b".") {
                    Some(dotted) => split(dotted, b'.'),
                    None => vec![decode_level(name)],
                };
                pending.push((path, [levels.clone(), own].concat()));
            } else if name.ends_with(b"vacation.msg") {
                let reason = "skipped as the text of a vacation reply";
                source.skipped.push(Problem::at(&path, reason));
            } else if is_mail(&path) {
                let reason = "this mail is not directly in `cur` or `new`; move a message there, \
                    and import an mbox file with mbox:FILE";
                strays.push(Problem::at(&path, reason));
            }
        }
        if has_messages {
            source.add(Format::Maildir, levels, directory);
        }
    }
    if source.folders.is_empty() && source.problems.is_empty() {
        return Err(Problem::at(
            root,
            "not a Maildir: neither this directory nor a subdirectory contains `cur` or `new`; \
             for mbox files, use mbox:DIR",
        ));
    }
    source.problems.extend(strays);
    match read_subscriptions(root, source) {
        Ok(subscriptions) => source.subscriptions = subscriptions,
        Err(problem) => source.problems.push(problem),
    }
    Ok(())
}

/// Directory of a folder in the Maildir++ layout; empty for INBOX.
pub(crate) fn folder_path(name: &MailboxName) -> String {
    match name.is_inbox() {
        true => String::new(),
        false => files::shorten(format!(".{}", encode_name(name, "."))),
    }
}

/// Writes Dovecot's list of subscriptions.
pub(crate) fn write_subscriptions(root: &Path, names: &[MailboxName]) -> io::Result<()> {
    let lines: String = names.iter().map(|name| encode_name(name, "\t") + "\n").collect();
    files::create(&root.join("subscriptions"))?.write_all(format!("V\t2\n\n{lines}").as_bytes())
}

/// Records the mail in `cur`, `new` or `tmp` that readers ignore, and returns the subdirectories.
fn check_unread(directory: &Path, source: &mut Source) -> Vec<OsString> {
    let (is_temporary, mut subdirectories) = (directory.ends_with("tmp"), Vec::new());
    let reason = match is_temporary {
        true => "skipped as an unfinished delivery; to import it, move it to `new`",
        false => "skipped as a hidden file; to import it, remove the dot from its name",
    };
    // The folder's reader reports it if `cur` or `new` cannot be listed.
    let _ = files::visit(directory, |name, kind| {
        let is_ignored = is_temporary || name.as_encoded_bytes().starts_with(b".");
        if kind.is_dir() {
            subdirectories.push(name);
        } else if is_ignored && is_mail(&directory.join(&name)) {
            source.skipped.push(Problem::at(&directory.join(name), reason));
        }
        Ok(())
    });
    subdirectories
}

fn is_mail(path: &Path) -> bool {
    files::read_start(path).is_ok_and(|start| starts_like_mail(&start))
}

fn is_folder(directory: &Path) -> bool {
    directory.join("cur").is_dir() || directory.join("new").is_dir()
}

fn read_subscriptions(root: &Path, source: &Source) -> Result<Option<Vec<Levels>>, Problem> {
    if let Some(list) = files::read_optional(&root.join("subscriptions"))? {
        // Before version 2 of the file, levels are separated as in the layout.
        let is_nested = source.folders.iter().any(|folder| {
            let relative = folder.path.strip_prefix(root).unwrap_or(root);
            let first = relative.as_os_str().as_encoded_bytes().first();
            first.is_some_and(|first| *first != b'.')
        });
        let separator = if is_nested { b'/' } else { b'.' };
        return Ok(Some(parse_subscriptions(&list, separator)));
    }
    let list = files::read_optional(&root.join("courierimapsubscribed"))?;
    Ok(list.map(|list| {
        let names = parse_subscriptions(&list, b'.').into_iter();
        // Courier's own folders are all below INBOX; the others are shared ones.
        let own = names.filter(|levels| levels[0] == b"INBOX");
        own.map(|levels| levels[1..].to_vec()).collect()
    }))
}

/// Parses a list of subscriptions. After a first line `V<tab>2`, tabs separate the levels.
pub(crate) fn parse_subscriptions(list: &[u8], separator: u8) -> Vec<Levels> {
    let lines = list.split(|byte| *byte == b'\n');
    let lines = lines.map(|line| line.strip_suffix(b"\r").unwrap_or(line));
    let mut lines = lines.filter(|line| !line.is_empty()).peekable();
    let version_2 = lines.next_if(|line| *line == b"V\t2");
    let separator = version_2.map_or(separator, |_| b'\t');
    lines.map(|line| split(line, separator)).collect()
}

fn split(name: &[u8], separator: u8) -> Levels {
    name.split(|byte| *byte == separator).map(decode_level).collect()
}

fn decode_level(mut level: &[u8]) -> Vec<u8> {
    let mut unescaped = Vec::with_capacity(level.len());
    while let Some((first, after_first)) = level.split_first() {
        let escape = ESCAPES.iter().find_map(|(byte, hex, octal)| {
            let rest = level.strip_prefix(hex.as_bytes());
            Some((*byte, rest.or(level.strip_prefix(octal.as_bytes()))?))
        });
        let (byte, rest) = escape.unwrap_or((*first, after_first));
        unescaped.push(byte);
        level = rest;
    }
    files::decode_level(&unescaped)
}

fn encode_name(name: &MailboxName, separator: &str) -> String {
    let encode = |level: &str| {
        let mut encoded = Vec::new();
        utf7::encode(level, &mut encoded);
        String::from_utf8_lossy(&encoded).replace('\\', "\\5c").replace('.', "\\2e")
    };
    let levels: Vec<String> = name.as_str().split(MailboxName::SEPARATOR).map(encode).collect();
    let name = levels.join(separator);
    // Dovecot takes a leading tilde for a home directory.
    match name.strip_prefix('~') {
        Some(rest) => format!("\\7e{rest}"),
        None => name,
    }
}
