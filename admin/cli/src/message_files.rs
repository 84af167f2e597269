//! Finds the messages in files: single messages, mbox files and Maildirs.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

const MBOX_FROM: &[u8] = b"From ";

/// Magic numbers of gzip, bzip2, xz, zstd and zip.
const COMPRESSED: [&[u8]; 5] = [
    b"\x1f\x8b",
    b"BZh",
    b"\xfd7zXZ",
    b"\x28\xb5\x2f\xfd",
    b"PK\x03\x04",
];

/// Files below a path that may hold mail.
#[derive(Debug, Default)]
pub struct MessageFiles {
    /// Candidates, sorted.
    pub files: Vec<PathBuf>,
    /// Folders and links that were left out, with the reason.
    pub skipped: Vec<(PathBuf, &'static str)>,
}

impl MessageFiles {
    /// Walks `path`. Of a Maildir it takes `cur` and `new` only: the other files are indexes, and a
    /// subfolder such as `.Junk` may need another label than its parent.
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
                        .push((child, "a Maildir subfolder; name it to include it"));
                } else if is_hidden || (is_maildir && name != "cur" && name != "new") {
                    continue;
                } else if entry.file_type()?.is_symlink() {
                    // Links could lead in circles.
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

/// Splits a file into its messages.
///
/// # Errors
/// The reason why it is not mail.
pub fn messages(file: &[u8]) -> Result<Vec<&[u8]>, &'static str> {
    let file = file.strip_prefix("\u{feff}".as_bytes()).unwrap_or(file);
    if COMPRESSED.iter().any(|magic| file.starts_with(magic)) {
        return Err("it is compressed; unpack it first");
    }
    if file.starts_with(b"\xff\xfe") || file.starts_with(b"\xfe\xff") {
        return Err("it is UTF-16; save it as UTF-8");
    }
    let mut rest = file.trim_ascii_start();
    if rest.is_empty() {
        return Ok(Vec::new());
    }
    let first_line = rest.split(|byte| *byte == b'\n').next().unwrap_or(rest);
    let is_mail = rest.starts_with(MBOX_FROM) || starts_with_field(rest);
    if is_mail && first_line.trim_ascii_end().contains(&b'\r') {
        return Err("its lines end in CR alone; convert it with tr '\\r' '\\n'");
    }
    if !rest.starts_with(MBOX_FROM) {
        return match starts_with_field(rest) {
            true => Ok(vec![rest]),
            false => Err("it is neither a message nor an mbox file"),
        };
    }
    let mut messages = Vec::new();
    while !rest.is_empty() {
        let message = after_line(rest);
        let next = next_separator(message);
        messages.push(&message[..next.map_or(message.len(), |next| next - 1)]);
        rest = &message[next.unwrap_or(message.len())..];
    }
    Ok(messages)
}

/// Offset of the next separator line (RFC 4155): `From ` between an empty line and a header field.
/// Dovecot does not quote such lines in a body, and writes `Content-Length` instead (mboxcl2).
fn next_separator(message: &[u8]) -> Option<usize> {
    let is_separator = |&at: &usize| {
        message[at..].starts_with(MBOX_FROM)
            && (message[..at].ends_with(b"\n\n") || message[..at].ends_with(b"\n\r\n"))
            && starts_with_field(after_line(&message[at..]))
    };
    // Other programs leave a stale length: it counts only if a message ends there.
    let is_end = |&end: &usize| {
        let following = message[end..].trim_ascii_start();
        following.is_empty() || is_separator(&(message.len() - following.len()))
    };
    let body_end = declared_end(message).filter(is_end).unwrap_or(0);
    (body_end..message.len()).find(is_separator)
}

/// End of the body according to `Content-Length`.
fn declared_end(message: &[u8]) -> Option<usize> {
    let (mut header_len, mut length) = (0_usize, None);
    for line in message.split_inclusive(|byte| *byte == b'\n') {
        header_len += line.len();
        if line == b"\n" || line == b"\r\n" {
            return header_len
                .checked_add(length?)
                .filter(|end| *end <= message.len());
        }
        if let Some((name, value)) = std::str::from_utf8(line)
            .ok()
            .and_then(|line| line.split_once(':'))
            && name.eq_ignore_ascii_case("content-length")
        {
            length = value.trim().parse().ok();
        }
    }
    None
}

fn after_line(text: &[u8]) -> &[u8] {
    let end = text.iter().position(|byte| *byte == b'\n');
    &text[end.map_or(text.len(), |end| end + 1)..]
}

/// RFC 5322 §3.6.8: a field name is printable ASCII up to a colon.
fn starts_with_field(text: &[u8]) -> bool {
    let name = text
        .iter()
        .take_while(|byte| byte.is_ascii_graphic() && **byte != b':')
        .count();
    name > 0 && text.get(name) == Some(&b':')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(file: &str) -> Vec<&str> {
        let messages = messages(file.as_bytes()).unwrap().into_iter();
        messages
            .map(|message| std::str::from_utf8(message).unwrap())
            .collect()
    }

    #[test]
    fn an_mbox_is_split_at_real_separators_only() {
        assert_eq!(split("A: b\n\nFrom c\n"), ["A: b\n\nFrom c\n"]);
        assert_eq!(
            split("From a\nA: 1\n\nb\n\nFrom c\nA: 2\n\nd\nFrom e\n\nFrom f\n\ng\n"),
            ["A: 1\n\nb\n", "A: 2\n\nd\nFrom e\n\nFrom f\n\ng\n"]
        );
        let quoted = "Content-Length: 15\n\nx\n\nFrom b\nB: 1\n";
        assert_eq!(
            split(&format!("From a\n{quoted}\nFrom c\nA: 2\n")),
            [quoted, "A: 2\n"]
        );
        let stale = "Content-Length: 17\n\nx\n";
        assert_eq!(
            split(&format!("From a\n{stale}\nFrom c\nA: 2\n\nlonger text\n"))[0],
            stale
        );
        assert_eq!(
            split("\u{feff}\r\nFrom a\r\nA: 1\r\n\r\nb\r\n\r\nFrom c\r\nA: 2\r\n").len(),
            2
        );
        assert!(split("").is_empty());
    }

    #[test]
    fn files_that_are_not_mail_are_refused_with_the_cause() {
        let old_mac = b"From a\rA: 1\r\rb\r\rFrom c\rA: 2\r\rd\r";
        assert!(messages(old_mac).unwrap_err().contains("CR alone"));
        assert!(
            messages(b"\x1f\x8b\x08\0")
                .unwrap_err()
                .contains("compressed")
        );
        assert!(
            messages(b"3 V1798261524 N4\n1 :a\n")
                .unwrap_err()
                .contains("neither")
        );
    }

    #[test]
    fn a_maildir_gives_cur_and_new_and_names_its_subfolders() {
        let maildir = tempfile::tempdir().unwrap();
        let path = |name: &str| maildir.path().join(name);
        for file in [
            "cur/1",
            "new/2",
            "tmp/3",
            "dovecot-uidlist",
            ".Junk/cur/4",
            ".Junk/new/5",
        ] {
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
