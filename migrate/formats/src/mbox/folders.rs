//! Folder names as paths of mbox files.
//!
//! | program | `A` | `A/B` |
//! |---|---|---|
//! | Dovecot | `A` | `A/B` |
//! | Thunderbird | `A` | `A.sbd/B` |
//! | Apple Mail | `A.mbox/mbox` | `A/B.mbox/mbox` |
//! | Mailrook | `A.mbox` | `A/B.mbox` |

use std::path::{Path, PathBuf};

use crate::{
    AccountData, Format, Levels, Problem, Source, files, maildir::parse_subscriptions,
    manifest::Manifest,
};

/// File name suffixes of indexes, settings and locks that mail clients keep beside mbox files.
const METADATA_SUFFIXES: [&str; 10] = [
    ".msf",
    ".dat",
    ".json",
    ".html",
    ".plist",
    ".lock",
    ".mozmsgs",
    "table_of_contents",
    "Thumbs.db",
    "desktop.ini",
];

const COMPRESSION_SUFFIXES: [&str; 4] = [".gz", ".bz2", ".xz", ".zst"];

/// Adds the file `root`, or the files below the directory `root`.
pub(crate) fn find_folders(root: &Path, source: &mut Source) -> Result<(), Problem> {
    if !root.is_dir() {
        source.add(Format::Mbox, Levels::new(), root.to_owned());
        return Ok(());
    }
    // An export to mbox files may have folders with these names.
    let has_subdirectories = root.join("cur").is_dir() && root.join("new").is_dir();
    if has_subdirectories && (!source.is_export || root.join("subscriptions").is_file()) {
        return Err(Problem::at(root, "this is a Maildir; use maildir:DIR"));
    }
    let mut pending: Vec<(PathBuf, Levels, bool)> = vec![(root.to_owned(), Levels::new(), false)];
    while let Some((directory, levels, is_hidden)) = pending.pop() {
        let Some(entries) = source.list(root, &directory)? else { continue };
        let is_apple = directory.extension().is_some_and(|extension| extension == "mbox");
        for (name, kind) in entries {
            let (path, name) = (directory.join(&name), name.as_encoded_bytes());
            let is_metadata = is_hidden
                || name.starts_with(b".")
                || METADATA_SUFFIXES.iter().any(|suffix| name.ends_with(suffix.as_bytes()));
            let child = |name: &[u8]| [levels.clone(), vec![files::decode_level(name)]].concat();
            if kind.is_dir() {
                let holds_mail = name.ends_with(b".sbd") || name.ends_with(b".mbox");
                let is_derived = name.ends_with(b".mozmsgs")
                    || matches!(name, b".imap" | b".git" | b".snapshot" | b".zfs");
                let hides = name.starts_with(b".") && !holds_mail && !source.is_export;
                if !is_derived || source.is_export {
                    pending.push((
                        path,
                        child(strip(name, &[".sbd", ".mbox"])),
                        is_hidden || hides,
                    ));
                }
            } else if is_apple && name == b"mbox" {
                source.add(Format::Mbox, levels.clone(), path);
            } else if !is_metadata || starts_like_mbox(&path) {
                let name = strip(strip(name, &COMPRESSION_SUFFIXES), &[".mbox", ".mbx"]);
                source.add(Format::Mbox, child(name), path);
            }
        }
    }
    if source.folders.is_empty() && source.problems.is_empty() {
        return Err(Problem::at(root, "the directory has no mbox files"));
    }
    match files::read_optional(&root.join(".subscriptions")) {
        Ok(list) => source.subscriptions = list.map(|list| parse_subscriptions(&list, b'/')),
        Err(problem) => source.problems.push(problem),
    }
    Ok(())
}

/// Relative path of a folder's file. Users choose the names, so the path can neither leave its
/// directory nor collide with another.
pub fn folder_path<'a>(levels: impl Iterator<Item = &'a str>) -> String {
    let escape = |level: &str| {
        let level = level.replace('%', "%25").replace('/', "%2F").replace(".mbox", "%2Embox");
        files::shorten(match level.strip_prefix('.') {
            Some(rest) => format!("%2E{rest}"),
            None if level == Manifest::FILE || level == AccountData::FILE => {
                level.replace('.', "%2E")
            }
            None => level,
        })
    };
    levels.map(escape).collect::<Vec<_>>().join("/") + ".mbox"
}

fn strip<'a>(name: &'a [u8], suffixes: &[&str]) -> &'a [u8] {
    let stripped = suffixes.iter().find_map(|suffix| name.strip_suffix(suffix.as_bytes()));
    stripped.unwrap_or(name)
}

fn starts_like_mbox(path: &Path) -> bool {
    files::read_start(path).is_ok_and(|start| {
        let text = start.strip_prefix(b"\xef\xbb\xbf").unwrap_or(&start);
        text.trim_ascii_start().starts_with(b"From ")
    })
}
