//! Writes the mboxrd variant (qmail's mbox(5)): lines end with LF, and a line that matches
//! `>*From ` gets one more `>`, which readers can undo.

use std::{
    fs::File,
    io::{self, BufWriter, Write},
    path::Path,
};

use chrono::DateTime;
use mailrook_mime::encode_binary_parts;
use mailrook_types::{SystemFlags, Timestamp};

use super::{EXPORT_FIELD, X_STATUS_LETTERS, needs_quoting};
use crate::{
    Folder, FolderWriter, Message, files,
    line_endings::{lines, to_lf},
    manifest::MessageDetails,
};

/// Writer of messages with their metadata, in the fields that Dovecot and mutt use.
pub(crate) struct Writer {
    file: BufWriter<File>,
    /// Value of `X-IMAPbase`, until it has been written to the first message.
    base: Option<String>,
}

impl Writer {
    pub(crate) fn create(path: &Path, folder: &Folder) -> io::Result<Writer> {
        files::create_directory(path.parent().unwrap_or(path))?;
        let numbers = folder.uid_validity.zip(folder.uid_next);
        Ok(Writer {
            file: BufWriter::new(files::create(path)?),
            base: numbers.map(|(validity, next)| format!("{validity} {:010}", next.get() - 1)),
        })
    }
}

impl FolderWriter for Writer {
    fn write(&mut self, message: &Message) -> io::Result<()> {
        let out = &mut self.file;
        write_separator(out, message.date.unwrap_or_default())?;
        let is_seen = message.flags.contains(SystemFlags::SEEN);
        let set = X_STATUS_LETTERS.iter().filter(|(_, flag)| message.flags.contains(*flag));
        let fields = [
            ("X-IMAPbase", self.base.take().unwrap_or_default()),
            ("X-UID", message.uid.map(|uid| uid.to_string()).unwrap_or_default()),
            ("Status", if is_seen { "RO" } else { "O" }.to_owned()),
            ("X-Status", set.map(|(letter, _)| letter).collect()),
            ("X-Keywords", message.keywords.join("\n ")),
            ("X-UIDL", message.uidl.clone().unwrap_or_default()),
        ];
        for (name, value) in fields.iter().filter(|(_, value)| !value.is_empty()) {
            writeln!(out, "{name}: {value}")?;
        }
        let converted = to_lf(&message.content);
        let content = converted.as_deref().unwrap_or(&message.content);
        let details = MessageDetails {
            date: message.date,
            verbatim: converted.is_none(),
            unterminated: !content.ends_with(b"\n"),
            pop3_order: message.pop3_order,
            ..MessageDetails::default()
        };
        out.write_all(EXPORT_FIELD)?;
        writeln!(out, " {}", serde_json::to_string(&details)?)?;
        lines(content).try_for_each(|line| write_quoted(out, line))?;
        out.write_all(if details.unterminated { b"\n\n" } else { b"\n" })
    }

    fn finish(mut self: Box<Self>) -> io::Result<()> {
        self.file.flush()
    }
}

/// Writes a message without metadata.
pub fn write_plain(out: &mut impl Write, date: Timestamp, content: &[u8]) -> io::Result<()> {
    write_separator(out, date)?;
    let encoded = encode_binary_parts(content);
    for line in lines(encoded.as_deref().unwrap_or(content)) {
        let line = line.strip_suffix(b"\r\n").or(line.strip_suffix(b"\n")).unwrap_or(line);
        write_quoted(out, line)?;
        out.write_all(b"\n")?;
    }
    out.write_all(b"\n")
}

fn write_separator(out: &mut impl Write, date: Timestamp) -> io::Result<()> {
    // Readers recognise a separator only if its year is between 1900 and 9999.
    let seconds = date.as_secs().clamp(0, 253_402_300_799);
    let date = DateTime::from_timestamp(seconds, 0).unwrap_or_default();
    // RFC 4155 Appendix A: the time is in UTC, formatted as by ctime(3).
    writeln!(out, "From MAILER-DAEMON {}", date.format("%a %b %e %H:%M:%S %Y"))
}

fn write_quoted(out: &mut impl Write, line: &[u8]) -> io::Result<()> {
    if needs_quoting(line) {
        out.write_all(b">")?;
    }
    out.write_all(line)
}
