//! Turns the messages of an mbox into messages with metadata. The fields that hold the metadata are
//! removed: they were never part of the message.

use std::{
    io::{Read, Seek},
    path::Path,
};

use mailrook_mime::{HeaderField, normalize_message, parse_header_fields, to_crlf, unfold};
use mailrook_types::{SystemFlags, Uid, UidValidity};

use super::{
    EXPORT_FIELD, RawMessage, SplitError, Splitter, X_STATUS_LETTERS,
    ambiguity::AmbiguousFrom,
    needs_quoting,
    separator::{self, Origin},
    takeout,
};
use crate::{
    Entry, Folder, FolderReader, MESSAGE_BYTES_MAX, Message, Problem,
    compression::{decompress, verify},
    files,
    line_endings::lines,
    manifest::MessageDetails,
    message::dovecot_uidl,
};

/// Header fields in which Dovecot, UW IMAP and mutt store metadata.
const SERVER_FIELDS: [&str; 5] = ["status", "x-status", "x-keywords", "x-uid", "x-imapbase"];

const THUNDERBIRD_FIELDS: [&str; 3] = ["x-mozilla-status", "x-mozilla-status2", "x-mozilla-keys"];

const TAKEOUT_FIELDS: [&str; 2] = ["x-gm-thrid", "x-gmail-labels"];

/// Bits of `X-Mozilla-Status` that are system flags.
const MOZILLA_FLAGS: [(u32, SystemFlags); 3] =
    [(0x1, SystemFlags::SEEN), (0x2, SystemFlags::ANSWERED), (0x4, SystemFlags::FLAGGED)];
/// Bit of `X-Mozilla-Status` for a message that was deleted or moved, and awaits compaction.
const MOZILLA_EXPUNGED: u32 = 0x8;
const MOZILLA_FORWARDED: u32 = 0x1000;
/// Bit of `X-Mozilla-Status2` for IMAP's `\Deleted`.
const MOZILLA_IMAP_DELETED: u32 = 0x20_0000;

/// Opens an mbox file. `listed` is what the manifest of an export says about it.
///
/// An ambiguous file is refused as a whole, so that a second run finds no wrongly split messages.
pub(crate) fn open_file(
    path: &Path,
    listed: &Folder,
    ambiguous_from: Option<AmbiguousFrom>,
) -> Result<FolderReader, Problem> {
    let (name, failed) =
        (path.display().to_string(), |error: std::io::Error| Problem::at(path, error));
    let mut file = files::open(path).map_err(failed)?;
    let survey = split(file.try_clone().map_err(failed)?, &name).map(Splitter::survey);
    file.rewind().map_err(failed)?;
    // A complete survey has already verified the checksums of a compressed file.
    if !matches!(&survey, Ok(survey) if !survey.has_read_error) {
        verify(&file).map_err(failed)?;
    }
    let survey = survey?;
    let splitter = match (survey.ambiguity(), ambiguous_from) {
        (None, _) => split(file, &name)?,
        (Some(_), Some(meaning)) => split(file, &name)?.with_meaning(meaning, &survey),
        (Some(ambiguity), None) => {
            let remedy = "nothing was imported from this file: use --ambiguous-from separator \
                or --ambiguous-from text";
            return Err(Problem::at(path, format!("{ambiguity}; {remedy}")));
        }
    };
    let mut reader = read_messages(splitter, &name);
    reader.folder = match reader.folder.uid_validity {
        Some(_) => Folder { acl: listed.acl.clone(), ..reader.folder },
        None => listed.clone(),
    };
    Ok(reader)
}

/// Reads an mbox, which may be compressed, in one pass and so without a check for ambiguous lines.
/// `name` is used in locations.
///
/// # Errors
/// Fails if the stream is not an mbox.
pub fn read(input: impl Read + 'static, name: &str) -> Result<FolderReader, Problem> {
    Ok(read_messages(split(input, name)?, name))
}

fn split(input: impl Read + 'static, name: &str) -> Result<Splitter<Box<dyn Read>>, Problem> {
    let input = decompress(input).map_err(|error| Problem::new(name, error))?;
    Splitter::new(input, MESSAGE_BYTES_MAX).map_err(|reason| Problem::new(name, reason))
}

fn read_messages(splitter: Splitter<Box<dyn Read>>, name: &str) -> FolderReader {
    let mut splitter = splitter.peekable();
    let (mut folder, mut is_placeholder) = (Folder::default(), false);
    if let Some(Ok(first)) = splitter.peek() {
        (folder, is_placeholder) = read_folder(first);
    }
    let mut parser = Parser { folder: folder.clone(), last_uid: None, is_numbered: true };
    let reason = "skipped the first message, which holds only the old server's folder data";
    let skipped = is_placeholder.then(|| Entry::Warning(Problem::new(name, reason)));
    let name = name.to_owned();
    let entries = (1_u64..).zip(splitter.skip(is_placeholder.into())).map(move |(number, raw)| {
        let raw = match raw {
            Ok(raw) => raw,
            Err(error @ SplitError::Read(..)) => {
                return Entry::Aborted(Problem::new(&name, error));
            }
            Err(error) => return Entry::Failed(Problem::new(&name, error)),
        };
        let location =
            format!("{name}, message {number} at byte {}, line {}", raw.offset, raw.line_number);
        match parser.parse(&raw) {
            None => Entry::Deleted,
            Some(message) if message.content.is_empty() => {
                Entry::Failed(Problem::new(location, "the message is empty"))
            }
            Some(message) => Entry::Message(location, message),
        }
    });
    FolderReader { folder, entries: Box::new(skipped.into_iter().chain(entries)) }
}

/// Reads the UIDVALIDITY and the last UID from the first message. The flag is true if that message
/// exists only to hold them.
fn read_folder(first: &RawMessage) -> (Folder, bool) {
    let own = split_export(&first.content);
    let header = own.as_ref().map_or(&first.content[..], |(fields, ..)| fields);
    let find = |name: &str| parse_header_fields(header).find(|field| field.has_name(name));
    let parse = |field: HeaderField<'_>| {
        let value = text(&field);
        let mut numbers = value.split_whitespace().map(|word| word.parse::<u32>().ok());
        Some(Folder {
            uid_validity: Some(UidValidity::new(numbers.next()??)?),
            uid_next: Uid::new(numbers.next()??.saturating_add(1)),
            ..Folder::default()
        })
    };
    // A received message is never the folder's pseudo-message, whatever fields its sender added.
    match find("X-IMAP")
        .filter(|_| find("Received").is_none())
        .filter(|_| find("Subject").is_none_or(|field| text(&field).contains("INTERNAL DATA")))
        .and_then(parse)
    {
        Some(folder) => (folder, true),
        None => (find("X-IMAPbase").and_then(parse).unwrap_or_default(), false),
    }
}

struct Parser {
    folder: Folder,
    last_uid: Option<Uid>,
    /// False once a message without a valid UID is found: the old server had not indexed the
    /// messages from there on.
    is_numbered: bool,
}

impl Parser {
    /// Parses a message and its metadata. Returns `None` for a deleted message.
    fn parse(&mut self, raw: &RawMessage) -> Option<Message> {
        let mut message = Message { date: separator::date(&raw.separator), ..Message::default() };
        let own = split_export(&raw.content);
        let is_own = own.is_some();
        match own {
            Some((fields, details, content)) => {
                parse_header_fields(fields).for_each(|field| read_field(&field, &mut message));
                let mut content = unquote(content);
                if details.unterminated {
                    content.pop();
                }
                message.content = if details.verbatim { content } else { to_crlf(content) };
                message.date = details.date.or(message.date);
                message.pop3_order = details.pop3_order;
            }
            None => read_foreign(raw, &mut message)?,
        }
        self.is_numbered &= message.uid > self.last_uid && message.uid < self.folder.uid_next;
        message.uid = message.uid.filter(|_| self.is_numbered);
        self.last_uid = message.uid;
        if let (Some(uid), Some(validity), false) = (message.uid, self.folder.uid_validity, is_own)
        {
            message.uidl = Some(dovecot_uidl(uid, validity));
        }
        Some(message)
    }
}

/// Reads a message that another program wrote; `None` if it is deleted.
fn read_foreign(raw: &RawMessage, message: &mut Message) -> Option<()> {
    let origin = separator::origin(&raw.separator);
    if origin == Origin::Thunderbird {
        message.fallback_date = message.date.take();
    }
    let (mut kept, mut header_len) = (Vec::with_capacity(raw.content.len()), 0);
    let (mut labels, mut seen_fields) = (None, Vec::new());
    // Thunderbird puts its fields above the trace fields. Any below are the sender's.
    let mut is_above_trace = true;
    for field in parse_header_fields(&raw.content) {
        header_len += field.raw.len();
        is_above_trace &= !field.has_name("Received");
        let find = |names: &[&'static str]| names.iter().copied().find(|name| field.has_name(name));
        let metadata = match origin {
            Origin::Takeout => find(&TAKEOUT_FIELDS),
            _ => find(&SERVER_FIELDS).or(find(&THUNDERBIRD_FIELDS).filter(|_| is_above_trace)),
        };
        // In another program's file, Thunderbird's status is the first field.
        let may_delete = origin == Origin::Thunderbird || kept.is_empty();
        match metadata {
            Some(name) if seen_fields.contains(&name) => {}
            Some("x-mozilla-status") if may_delete && hex(&field) & MOZILLA_EXPUNGED != 0 => {
                return None;
            }
            Some("x-gmail-labels") => labels = Some(field.value),
            Some(_) => read_field(&field, message),
            None if raw.has_length && field.has_name("Content-Length") => {}
            None => {
                if field.has_name("X-UIDL") {
                    read_field(&field, message);
                }
                kept.extend_from_slice(field.raw);
            }
        }
        seen_fields.extend(metadata.filter(|name| !seen_fields.contains(name)));
    }
    if origin == Origin::Takeout {
        takeout::apply_labels(labels.unwrap_or_default(), message);
    }
    kept.extend_from_slice(&raw.content[header_len..]);
    // mboxo cannot be told from mboxrd, so a line `>From ` in it loses its `>` too.
    if !raw.has_length {
        kept = unquote(&kept);
    }
    message.content = normalize_message(kept);
    Some(())
}

fn read_field(field: &HeaderField<'_>, message: &mut Message) {
    let value = text(field);
    match &field.name.to_ascii_lowercase()[..] {
        // A bounce or a sender may have a `Status` of its own, with words in it.
        b"status" | b"x-status" if !value.bytes().all(|byte| b"ROUNAFTD ".contains(&byte)) => {}
        b"status" if value.contains('R') => message.flags |= SystemFlags::SEEN,
        b"x-status" => {
            let set = X_STATUS_LETTERS.iter().filter(|(letter, _)| value.contains(*letter));
            set.for_each(|(_, flag)| message.flags |= *flag);
        }
        b"x-keywords" | b"x-mozilla-keys" => {
            message.keywords.extend(value.split_whitespace().map(str::to_owned));
        }
        b"x-uid" => message.uid = value.parse().ok().and_then(Uid::new),
        b"x-uidl" => {
            message.uidl.get_or_insert(value);
        }
        b"x-mozilla-status" => {
            let bits = hex(field);
            let set = MOZILLA_FLAGS.iter().filter(|(bit, _)| bits & bit != 0);
            set.for_each(|(_, flag)| message.flags |= *flag);
            if bits & MOZILLA_FORWARDED != 0 {
                message.keywords.push("$Forwarded".to_owned());
            }
        }
        b"x-mozilla-status2" if hex(field) & MOZILLA_IMAP_DELETED != 0 => {
            message.flags |= SystemFlags::DELETED;
        }
        _ => {}
    }
}

/// Splits an exported message into the export's fields, its details, and the message.
fn split_export(content: &[u8]) -> Option<(&[u8], MessageDetails, &[u8])> {
    let is_own = |field: &HeaderField<'_>| {
        field.has_name("X-UIDL") || SERVER_FIELDS.iter().any(|name| field.has_name(name))
    };
    let fields = parse_header_fields(content).take_while(is_own);
    let (fields, rest) = content.split_at(fields.map(|field| field.raw.len()).sum());
    let line = lines(rest).next()?;
    let details = serde_json::from_slice(line.strip_prefix(EXPORT_FIELD)?).ok()?;
    Some((fields, details, &rest[line.len()..]))
}

/// Removes one `>` from each quoted `From ` line.
fn unquote(content: &[u8]) -> Vec<u8> {
    let mut unquoted = Vec::with_capacity(content.len());
    for line in lines(content) {
        let shorter = line.strip_prefix(b">").filter(|rest| needs_quoting(rest));
        unquoted.extend_from_slice(shorter.unwrap_or(line));
    }
    unquoted
}

fn text(field: &HeaderField<'_>) -> String {
    String::from_utf8_lossy(&unfold(field.value)).into_owned()
}

fn hex(field: &HeaderField<'_>) -> u32 {
    u32::from_str_radix(&text(field), 16).unwrap_or(0)
}
