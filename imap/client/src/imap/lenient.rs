//! Reader for the responses that imap-codec rejects: extensions that it lacks (ACL, ESEARCH,
//! Gmail's), and the grammar violations of real servers, such as NUL in a literal, 8-bit text, odd
//! keywords and impossible dates. An unreadable item is skipped, and the rest is kept.

use std::str::FromStr;

use mailrook_types::{Date, ModSeq, Timestamp, Uid, UidSet, UidValidity};

use super::{
    AclEntry, CopyUid, FetchedMessage, InternalDate, ListEntry, MailboxStatus, Namespace,
    Namespaces,
    response::{Code, Response, Status, StatusKind},
};
use crate::error::{decode_text, printable};

/// Reads one response. If it is `truncated`, only a FETCH up to its last literal is of use.
pub(crate) fn response(bytes: &[u8], truncated: bool) -> Response {
    let bytes = match bytes.strip_suffix(b"\n").filter(|_| !truncated) {
        Some(bytes) => bytes.strip_suffix(b"\r").unwrap_or(bytes),
        None => bytes,
    };
    if bytes.starts_with(b"+") {
        return Response::Continue;
    }
    let mut reader = Reader(bytes);
    let tag = reader.atom();
    let name = reader.keyword();
    let kind = match &*name {
        "OK" => Some(StatusKind::Ok),
        "NO" => Some(StatusKind::No),
        "BAD" => Some(StatusKind::Bad),
        "BYE" => Some(StatusKind::Bye),
        "PREAUTH" => Some(StatusKind::PreAuth),
        _ => None,
    };
    if let Some(kind) = kind {
        return Response::Status(status(tag, kind, reader.0));
    }
    let response = match (tag, name.parse::<u32>()) {
        (b"*", Ok(number)) => match &*reader.keyword() {
            "FETCH" => fetch(&mut reader, truncated),
            "EXISTS" => Some(Response::Exists(number)),
            "EXPUNGE" => Some(Response::Changed),
            _ => Some(Response::Other),
        },
        (b"*", Err(_)) if !truncated => data(&name, &mut reader),
        (b"", _) if bytes.trim_ascii().is_empty() => Some(Response::Other),
        _ => None,
    };
    response.unwrap_or_else(|| {
        // Only the first words: the rest may be somebody's mail.
        let words: Vec<_> = bytes.splitn(4, u8::is_ascii_whitespace).take(3).collect();
        Response::Unreadable(printable(&words.join(&b' ')))
    })
}

fn status(tag: &[u8], kind: StatusKind, rest: &[u8]) -> Status {
    let rest = rest.trim_ascii();
    let end = memchr::memchr(b']', rest).filter(|_| rest.starts_with(b"["));
    Status {
        tag: (tag != b"*").then(|| decode_text(tag)),
        kind,
        code: end.map(|end| code(&rest[1..end])),
        text: printable(end.map_or(rest, |end| &rest[end + 1..])),
    }
}

/// Reads a response code without its brackets.
pub(super) fn code(bytes: &[u8]) -> Code {
    let mut reader = Reader(bytes);
    let name = reader.keyword();
    known_code(&name, &mut reader).unwrap_or(Code::Other(name))
}

fn known_code(name: &str, reader: &mut Reader<'_>) -> Option<Code> {
    Some(match name {
        "CAPABILITY" => Code::Capability(words(reader.0)),
        "PERMANENTFLAGS" => Code::PermanentFlags(reader.flags()?),
        "UIDNEXT" => Code::UidNext(Uid::new(reader.number()?)?),
        "UIDVALIDITY" => Code::UidValidity(UidValidity::new(reader.number()?)?),
        "HIGHESTMODSEQ" => Code::HighestModSeq(modseq(reader.number()?)?),
        "APPENDUID" => {
            Code::AppendUid(UidValidity::new(reader.number()?)?, Uid::new(reader.number()?)?)
        }
        "COPYUID" => Code::CopyUid(CopyUid {
            uid_validity: UidValidity::new(reader.number()?)?,
            source: uid_set(reader.atom())?,
            destination: uid_set(reader.atom())?,
        }),
        _ => return None,
    })
}

fn data(name: &str, reader: &mut Reader<'_>) -> Option<Response> {
    Some(match name {
        "CAPABILITY" => Response::Capability(words(reader.0)),
        "LIST" | "LSUB" => Response::List(list_entry(reader)?),
        "NAMESPACE" => Response::Namespaces(Namespaces {
            personal: namespaces(reader)?,
            other_users: namespaces(reader)?,
            shared: namespaces(reader)?,
        }),
        "STATUS" => Response::MailboxStatus(reader.mailbox()?, mailbox_status(reader)?),
        "ACL" => {
            let (mailbox, mut entries) = (reader.mailbox()?, Vec::new());
            while reader.peek().is_some() {
                entries.push(AclEntry {
                    identifier: decode_text(&reader.string()?),
                    rights: decode_text(&reader.string()?),
                });
            }
            Response::Acl(mailbox, entries)
        }
        "SEARCH" => {
            let mut uids = Vec::new();
            while !matches!(reader.peek(), None | Some(b'(')) {
                uids.extend(Uid::new(reader.number()?).map(|uid| (uid, uid)));
            }
            Response::Search(sorted_set(uids))
        }
        // RFC 4731 §3.1. Without matches, ALL is absent.
        "ESEARCH" => {
            let mut uids = UidSet::new();
            while let Some(next) = reader.peek() {
                if !next.is_ascii_alphanumeric() {
                    reader.skip_value()?;
                } else if reader.keyword() == "ALL" {
                    uids = uid_set(reader.atom())?;
                }
            }
            Response::Search(uids)
        }
        "VANISHED" => Response::Changed,
        _ => Response::Other,
    })
}

fn list_entry(reader: &mut Reader<'_>) -> Option<ListEntry> {
    let (attributes, delimiter) = (reader.flags()?, reader.delimiter()?);
    // Some servers do not quote a name with spaces. Extended data is never requested.
    let name = match reader.peek()? {
        b'"' | b'{' => reader.mailbox()?,
        _ => normalize_inbox(reader.0.to_vec()),
    };
    Some(ListEntry { name, delimiter, attributes })
}

fn namespaces(reader: &mut Reader<'_>) -> Option<Vec<Namespace>> {
    let mut list = Vec::new();
    if !reader.eat(b'(') {
        return (reader.keyword() == "NIL").then_some(list);
    }
    while !reader.eat(b')') {
        reader.eat(b'(').then_some(())?;
        let (prefix, delimiter) = (reader.string()?, reader.delimiter()?);
        list.push(Namespace { prefix, delimiter });
        while !reader.eat(b')') {
            reader.skip_value()?;
        }
    }
    Some(list)
}

fn mailbox_status(reader: &mut Reader<'_>) -> Option<MailboxStatus> {
    let mut status = MailboxStatus::default();
    reader.eat(b'(').then_some(())?;
    while !reader.eat(b')') {
        match &*reader.keyword() {
            "MESSAGES" => status.messages = reader.number(),
            "UIDNEXT" => status.uid_next = reader.number().and_then(Uid::new),
            "UIDVALIDITY" => status.uid_validity = reader.number().and_then(UidValidity::new),
            "HIGHESTMODSEQ" => status.highest_modseq = reader.number().and_then(modseq),
            _ => reader.skip_value()?,
        }
    }
    Some(status)
}

fn fetch(reader: &mut Reader<'_>, truncated: bool) -> Option<Response> {
    let (mut uid, mut message) = (None, FetchedMessage::empty());
    reader.eat(b'(').then_some(())?;
    while !reader.eat(b')') {
        if fetch_item(reader, &mut uid, &mut message).is_none() {
            message.too_large = truncated.then_some(true)?;
            break;
        }
    }
    Some(Response::fetch(uid, message))
}

fn fetch_item(
    reader: &mut Reader<'_>,
    uid: &mut Option<Uid>,
    message: &mut FetchedMessage,
) -> Option<()> {
    match &*reader.keyword() {
        "UID" => *uid = Some(Uid::new(reader.number()?)?),
        "FLAGS" => message.flags = Some(reader.flags()?),
        "MODSEQ" => message.modseq = reader.flags()?.first()?.parse().ok().and_then(modseq),
        "INTERNALDATE" => message.date = reader.nstring()?.and_then(|text| date(&text)),
        "RFC822.SIZE" => message.size = reader.number(),
        "BODY[]" | "BODY[]<0>" | "RFC822" => message.body = reader.nstring()?,
        "BODY[HEADER]" | "RFC822.HEADER" => message.header = reader.nstring()?,
        "X-GM-MSGID" => message.gmail_id = reader.number(),
        "X-GM-THRID" => message.gmail_thread = reader.number(),
        "X-GM-LABELS" => message.gmail_labels = Some(reader.strings()?),
        _ => reader.skip_value()?,
    }
    Some(())
}

/// Reads `17-Jul-1996 02:44:25 -0700`, even if digits, seconds or the zone are missing.
pub(crate) fn date(text: &[u8]) -> Option<InternalDate> {
    let mut fields = str::from_utf8(text).ok()?.split_whitespace();
    let mut day = fields.next()?.split('-');
    let (day, month, year) = (day.next()?.parse().ok()?, day.next()?, day.next()?);
    let month = (1..).zip(Date::MONTHS).find(|(_, name)| name.eq_ignore_ascii_case(month))?.0;
    let days = Date::new(year.parse().ok()?, month, day)?.days_since_epoch();
    let mut seconds = days * 86_400;
    for (part, unit) in fields.next()?.split(':').zip([3600, 60, 1]) {
        seconds += i64::from(part.parse::<u8>().ok().filter(|part| *part <= 60)?) * unit;
    }
    let zone = fields.next().and_then(|zone| zone.parse::<i16>().ok());
    let zone = zone.filter(|zone| (-2359..=2359).contains(zone)).unwrap_or(0);
    let zone_minutes = zone / 100 * 60 + zone % 100;
    Some(InternalDate {
        time: Timestamp::from_secs(seconds - i64::from(zone_minutes) * 60),
        zone_minutes,
    })
}

/// Reads a set such as `1,3:5` or `7:*`.
pub(crate) fn uid_set(text: &[u8]) -> Option<UidSet> {
    let uid = |text: &str| match text {
        "*" => Some(Uid::MAX),
        _ => Uid::new(text.parse().ok()?),
    };
    let ranges = str::from_utf8(text).ok()?.split(',').map(|range| {
        let (a, b) = range.split_once(':').unwrap_or((range, range));
        let (a, b) = (uid(a)?, uid(b)?);
        Some((a.min(b), a.max(b)))
    });
    ranges.collect::<Option<_>>().map(sorted_set)
}

/// Builds a set in ascending order, because any other insertion order takes quadratic time.
pub(super) fn sorted_set(mut ranges: Vec<(Uid, Uid)>) -> UidSet {
    ranges.sort_unstable();
    let mut set = UidSet::new();
    for (first, last) in ranges {
        set.insert_range(first..=last);
    }
    set
}

/// RFC 7162 §3.1.7: zero stands for a mailbox without mod-sequences.
pub(super) fn modseq(number: u64) -> Option<ModSeq> {
    (number > 0).then_some(ModSeq(number))
}

/// RFC 9051 §5.1: only the name INBOX is case-insensitive.
pub(super) fn normalize_inbox(mut name: Vec<u8>) -> Vec<u8> {
    if name.eq_ignore_ascii_case(b"INBOX") {
        name.make_ascii_uppercase();
    }
    name
}

fn words(bytes: &[u8]) -> Vec<String> {
    let words = bytes.split(u8::is_ascii_whitespace);
    words.filter(|word| !word.is_empty()).map(decode_text).collect()
}

/// The unread rest of a response. Every method skips leading spaces.
pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

impl<'a> Reader<'a> {
    pub(crate) fn peek(&mut self) -> Option<u8> {
        while let [b' ', rest @ ..] = self.0 {
            self.0 = rest;
        }
        self.0.first().copied()
    }

    pub(crate) fn eat(&mut self, byte: u8) -> bool {
        let found = self.peek() == Some(byte);
        self.take(usize::from(found));
        found
    }

    fn take(&mut self, count: usize) -> &'a [u8] {
        let (taken, rest) = self.0.split_at(count);
        self.0 = rest;
        taken
    }

    /// Reads up to a space or parenthesis; possibly nothing.
    pub(crate) fn atom(&mut self) -> &'a [u8] {
        self.peek();
        let end = self.0.iter().position(|byte| b" ()".contains(byte));
        self.take(end.unwrap_or(self.0.len()))
    }

    /// Reads an atom, in upper case.
    pub(crate) fn keyword(&mut self) -> String {
        decode_text(self.atom()).to_ascii_uppercase()
    }

    /// Consumes an atom, even if it is not a number.
    pub(crate) fn number<T: FromStr>(&mut self) -> Option<T> {
        str::from_utf8(self.atom()).ok()?.parse().ok()
    }

    /// Reads an atom, a quoted string or a literal.
    pub(crate) fn string(&mut self) -> Option<Vec<u8>> {
        match self.peek()? {
            b'"' => self.quoted(),
            b'{' => self.literal(),
            b'~' if self.0.starts_with(b"~{") => self.literal(),
            _ => Some(self.atom().to_vec()).filter(|atom| !atom.is_empty()),
        }
    }

    /// Reads a list of strings.
    pub(crate) fn strings(&mut self) -> Option<Vec<Vec<u8>>> {
        let mut list = Vec::new();
        self.eat(b'(').then_some(())?;
        while !self.eat(b')') {
            list.push(self.string()?);
        }
        Some(list)
    }

    fn nstring(&mut self) -> Option<Option<Vec<u8>>> {
        let is_atom = self.peek()?.is_ascii_alphabetic();
        let string = self.string()?;
        Some((!is_atom).then_some(string))
    }

    fn mailbox(&mut self) -> Option<Vec<u8>> {
        self.string().map(normalize_inbox)
    }

    fn delimiter(&mut self) -> Option<Option<u8>> {
        // A backslash that is not escaped.
        if self.peek() == Some(b'"') && self.0.starts_with(b"\"\\\" ") {
            self.take(3);
            return Some(Some(b'\\'));
        }
        Some(self.nstring()?.and_then(|text| text.first().copied()))
    }

    fn quoted(&mut self) -> Option<Vec<u8>> {
        let mut text = Vec::new();
        self.take(1);
        loop {
            let (byte, length) = match self.0 {
                [] => return None,
                [b'"', ..] => break,
                [b'\\', escaped @ (b'"' | b'\\'), ..] => (*escaped, 2),
                [byte, ..] => (*byte, 1),
            };
            text.push(byte);
            self.take(length);
        }
        self.take(1);
        Some(text)
    }

    fn literal(&mut self) -> Option<Vec<u8>> {
        let line = self.take(memchr::memchr(b'\n', self.0)? + 1);
        let digits = str::from_utf8(line).ok()?;
        let digits = digits.trim_matches(['~', '{', '+', '}', '\r', '\n']);
        let length = digits.parse::<usize>().ok().filter(|length| *length <= self.0.len())?;
        Some(self.take(length).to_vec())
    }

    /// Reads a list of flags. They are split at spaces only, because servers pass on whatever a
    /// client once stored.
    pub(crate) fn flags(&mut self) -> Option<Vec<String>> {
        if !self.eat(b'(') {
            return (self.keyword() == "NIL").then(Vec::new);
        }
        let mut depth = 1_usize;
        let end = self.0.iter().position(|byte| {
            depth = depth + usize::from(*byte == b'(') - usize::from(*byte == b')');
            depth == 0
        })?;
        Some(words(&self.take(end + 1)[..end]))
    }

    /// Skips a string or a list of any depth. Consumes at least one byte, or fails.
    pub(crate) fn skip_value(&mut self) -> Option<()> {
        let mut depth = 0_usize;
        loop {
            if self.eat(b'(') {
                depth += 1;
            } else if depth > 0 && self.eat(b')') {
                depth -= 1;
            } else {
                self.string()?;
            }
            if depth == 0 {
                return Some(());
            }
        }
    }
}
