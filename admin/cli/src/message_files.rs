//! Finds the messages in files: single messages, mbox files and Maildirs.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use clap::builder::{PossibleValuesParser, TypedValueParser};
use mailrook_migrate_formats::mbox::{AmbiguousFrom, RawMessage, Splitter, starts_with_field};

const MBOX_FROM: &[u8] = b"From ";

/// Magic numbers of gzip, bzip2, xz, zstd and zip.
const COMPRESSED: [&[u8]; 5] =
    [b"\x1f\x8b", b"BZh", b"\xfd7zXZ", b"\x28\xb5\x2f\xfd", b"PK\x03\x04"];

/// Files under a path that may contain mail.
#[derive(Debug, Default)]
pub struct MessageFiles {
    /// Files that may contain mail, sorted by path.
    pub files: Vec<PathBuf>,
    /// Skipped directories and symbolic links, with the reason.
    pub skipped: Vec<(PathBuf, &'static str)>,
}

impl MessageFiles {
    /// Walks `path`. In a Maildir, only `cur` and `new` are read: the other files are indexes, and
    /// a subfolder such as `.Junk` may need a different training label than its parent.
    pub fn find(path: &Path) -> io::Result<MessageFiles> {
        let mut found = MessageFiles::default();
        let mut pending = vec![path.to_owned()];
        while let Some(path) = pending.pop() {
            if !fs::metadata(&path)?.is_dir() {
                found.files.push(path);
                continue;
            }
            let is_maildir = path.join("cur").is_dir() && path.join("new").is_dir();
            for entry in fs::read_dir(&path)? {
                let entry = entry?;
                let (name, child) = (entry.file_name(), entry.path());
                let is_hidden = name.as_encoded_bytes().starts_with(b".");
                if (is_maildir || is_hidden) && child.join("cur").is_dir() {
                    found
                        .skipped
                        .push((child, "a Maildir subfolder; specify it explicitly to include it"));
                } else if is_hidden || (is_maildir && name != "cur" && name != "new") {
                    continue;
                } else if entry.file_type()?.is_symlink() {
                    // Symbolic links could form a cycle.
                    found.skipped.push((child, "a symbolic link"));
                } else {
                    pending.push(child);
                }
            }
        }
        found.files.sort_unstable();
        found.skipped.sort_unstable();
        Ok(found)
    }
}

/// Returns the parser for the values of `--ambiguous-from`.
pub fn ambiguous_from_parser() -> impl TypedValueParser<Value = AmbiguousFrom> {
    PossibleValuesParser::new(["separator", "text"]).map(|name: String| match name.as_str() {
        "separator" => AmbiguousFrom::Separator,
        _ => AmbiguousFrom::Text,
    })
}

/// Splits a file into its messages. `meaning` applies to ambiguous `From ` lines.
///
/// # Errors
/// Returns the reason why the file is not mail.
pub fn messages(file: &[u8], meaning: Option<AmbiguousFrom>) -> Result<Vec<&[u8]>, &'static str> {
    let file = file.strip_prefix("\u{feff}".as_bytes()).unwrap_or(file);
    if COMPRESSED.iter().any(|magic| file.starts_with(magic)) {
        return Err("the file is compressed; decompress it first");
    }
    if file.starts_with(b"\xff\xfe") || file.starts_with(b"\xfe\xff") {
        return Err("the file is UTF-16; save it as UTF-8");
    }
    let rest = file.trim_ascii_start();
    if rest.is_empty() {
        return Ok(Vec::new());
    }
    let first_line = rest.split(|byte| *byte == b'\n').next().unwrap_or(rest);
    let is_mail = rest.starts_with(MBOX_FROM) || starts_with_field(rest);
    if is_mail && first_line.trim_ascii_end().contains(&b'\r') {
        return Err("the file has bare CR line endings; convert it with tr '\\r' '\\n'");
    }
    if !rest.starts_with(MBOX_FROM) {
        return match starts_with_field(rest) {
            true => Ok(vec![rest]),
            false => Err("the file is neither a message nor an mbox"),
        };
    }
    let slice =
        |raw: RawMessage| &rest[raw.offset as usize + raw.separator.len()..][..raw.content.len()];
    let mut splitter = Splitter::new(rest, rest.len())?;
    if let Some(meaning) = meaning {
        splitter = splitter.with_meaning(meaning, &Splitter::new(rest, rest.len())?.survey());
    }
    splitter
        .map(|raw| raw.map(slice))
        .collect::<Result<_, _>>()
        .map_err(|_| "the mbox cannot be split into messages")
}

/// Fails if the file is an mbox whose messages cannot be told apart without a guess.
pub fn check_boundaries(file: &[u8], meaning: Option<AmbiguousFrom>) -> Result<(), String> {
    let splitter = Splitter::new(file, file.len()).ok().filter(|_| meaning.is_none());
    match splitter.and_then(|splitter| splitter.survey().ambiguity()) {
        Some(ambiguity) => {
            Err(format!("{ambiguity}; use --ambiguous-from separator or --ambiguous-from text"))
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(file: &str) -> Vec<&str> {
        let messages = messages(file.as_bytes(), None).unwrap().into_iter();
        messages.map(|message| std::str::from_utf8(message).unwrap()).collect()
    }

    #[test]
    fn an_mbox_is_split_at_real_separators_only() {
        assert_eq!(split("A: b\n\nFrom c\n"), ["A: b\n\nFrom c\n"]);
        assert_eq!(
            split("From a\nA: 1\n\nb\n\nFrom c\nA: 2\n\nd\nFrom e\n\nFrom f\n\ng\n"),
            ["A: 1\n\nb\n", "A: 2\n\nd\nFrom e\n\nFrom f\n\ng\n"]
        );
        let quoted = "Content-Length: 15\n\nx\n\nFrom b\nB: 1\n";
        assert_eq!(split(&format!("From a\n{quoted}\nFrom c\nA: 2\n")), [quoted, "A: 2\n"]);
        let stale = "Content-Length: 17\n\nx\n";
        assert_eq!(split(&format!("From a\n{stale}\nFrom c\nA: 2\n\nlonger text\n"))[0], stale);
        assert_eq!(split("\u{feff}\r\nFrom a\r\nA: 1\r\n\r\nb\r\n\r\nFrom c\r\nA: 2\r\n").len(), 2);
        assert!(split("").is_empty());
    }

    #[test]
    fn ambiguous_mbox_is_refused_with_the_line() {
        let file = b"From a Tue Mar  3 09:00:00 2015\nTo: a\n\nFrom b\nTo: b\n";
        assert!(check_boundaries(file, None).unwrap_err().contains("line 4"));
        assert_eq!(check_boundaries(b"To: a\n\nFrom b\nTo: b\n", None), Ok(()));
        for (meaning, count) in [(AmbiguousFrom::Text, 1), (AmbiguousFrom::Separator, 2)] {
            assert_eq!(check_boundaries(file, Some(meaning)), Ok(()));
            assert_eq!(messages(file, Some(meaning)).unwrap().len(), count);
        }
    }

    #[test]
    fn files_that_are_not_mail_are_refused_with_the_cause() {
        let old_mac = b"From a\rA: 1\r\rb\r\rFrom c\rA: 2\r\rd\r";
        assert!(messages(old_mac, None).unwrap_err().contains("bare CR"));
        assert!(messages(b"\x1f\x8b\x08\0", None).unwrap_err().contains("compressed"));
        assert!(messages(b"3 V1798261524 N4\n1 :a\n", None).unwrap_err().contains("neither"));
    }

    #[test]
    fn a_maildir_gives_cur_and_new_and_names_its_subfolders() {
        let maildir = tempfile::tempdir().unwrap();
        let path = |name: &str| maildir.path().join(name);
        for file in ["cur/1", "new/2", "tmp/3", "dovecot-uidlist", ".Junk/cur/4", ".Junk/new/5"] {
            fs::create_dir_all(path(file).parent().unwrap()).unwrap();
            fs::write(path(file), "A: b\n").unwrap();
        }
        let found = MessageFiles::find(maildir.path()).unwrap();
        assert_eq!(found.files, [path("cur/1"), path("new/2")]);
        assert_eq!(found.skipped.len(), 1);
        assert_eq!(found.skipped[0].0, path(".Junk"));
        assert_eq!(MessageFiles::find(&path(".Junk")).unwrap().files.len(), 2);
    }
}
