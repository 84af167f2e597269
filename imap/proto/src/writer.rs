//! Serializes IMAP server responses.
//!
//! An [`ImapResponseWriter`] appends to the caller's buffer and does no I/O. Each response is one
//! line, apart from literals. Message or client data can never terminate a line or a quoted string
//! early.

#[cfg(test)]
mod comparison;
mod fetch;
mod mailbox;
mod primitive;
mod status;
mod structure;

use mailrook_types::{MailboxName, ModSeq, SystemFlags, Uid, UidSet};

pub use self::fetch::FetchResponseWriter;
#[cfg(test)]
pub(crate) use self::fetch::{push_part, push_section};
use self::primitive::{push_flags, push_set, push_string};
pub(crate) use self::primitive::{push_number, push_text};
pub use self::structure::{EnvelopeFields, ImapRevision};
use crate::{command::Tag, response::EsearchResponse};

/// Serializes IMAP responses into a buffer.
#[derive(Debug)]
pub struct ImapResponseWriter<'b> {
    out: &'b mut Vec<u8>,
    /// True if the session enabled IMAP4rev2 or UTF8=ACCEPT, so that strings are sent as UTF-8.
    utf8: bool,
    separator: char,
    naming: Option<&'b dyn MailboxNaming>,
}

/// Translation of the mailbox names in responses.
pub trait MailboxNaming: std::fmt::Debug + Sync {
    /// Hierarchy separator that the client sees.
    fn separator(&self) -> char;

    /// Name that the client sees for a mailbox.
    fn client_name(&self, name: &str) -> String;
}

impl<'b> ImapResponseWriter<'b> {
    /// Creates a writer that appends to `out`. Names are in modified UTF-7 and quoted strings in
    /// ASCII, unless `utf8` is set (ENABLE IMAP4rev2, RFC 9051 §6.3.1).
    pub fn new(out: &'b mut Vec<u8>, utf8: bool) -> ImapResponseWriter<'b> {
        ImapResponseWriter { out, utf8, separator: MailboxName::SEPARATOR, naming: None }
    }

    /// Translates every mailbox name with `naming`, and uses its separator.
    #[must_use]
    pub fn with_naming(mut self, naming: &'b dyn MailboxNaming) -> ImapResponseWriter<'b> {
        self.separator = naming.separator();
        self.naming = Some(naming);
        self
    }

    /// Keeps the separator, but takes names that are already translated.
    #[must_use]
    pub fn verbatim(mut self) -> ImapResponseWriter<'b> {
        self.naming = None;
        self
    }

    /// Output buffer. The caller may extend or drain it between responses.
    pub fn buffer(&mut self) -> &mut Vec<u8> {
        self.out
    }

    /// `* CAPABILITY …`: the names separated by spaces.
    pub fn capability(&mut self, capabilities: &str) {
        self.line(&[b"* CAPABILITY ", capabilities.as_bytes()]);
    }

    /// `* ENABLED …`
    pub fn enabled<'a>(&mut self, capabilities: impl IntoIterator<Item = &'a str>) {
        self.out.extend_from_slice(b"* ENABLED");
        for capability in capabilities {
            self.out.push(b' ');
            self.out.extend_from_slice(capability.as_bytes());
        }
        self.end_line();
    }

    /// `* ID …` (RFC 2971); `NIL` without fields. A field without a value is `NIL`.
    pub fn id<'a>(&mut self, fields: impl IntoIterator<Item = (&'a str, Option<&'a str>)>) {
        self.out.extend_from_slice(b"* ID ");
        let mut separator = b'(';
        for (name, value) in fields {
            self.out.push(separator);
            push_string(self.out, name.as_bytes(), self.utf8);
            self.out.push(b' ');
            match value {
                Some(value) => push_string(self.out, value.as_bytes(), self.utf8),
                None => self.out.extend_from_slice(b"NIL"),
            }
            separator = b' ';
        }
        self.out.extend_from_slice(if separator == b'(' { b"NIL" } else { b")" });
        self.end_line();
    }

    /// `* n EXISTS`
    pub fn exists(&mut self, messages: u32) {
        self.numbered(messages, b" EXISTS\r\n");
    }

    /// `* n RECENT` (RFC 3501 §7.3.2)
    pub fn recent(&mut self, messages: u32) {
        self.numbered(messages, b" RECENT\r\n");
    }

    /// `* n EXPUNGE`. All higher sequence numbers decrease by one.
    pub fn expunge(&mut self, sequence: u32) {
        self.numbered(sequence, b" EXPUNGE\r\n");
    }

    /// `* VANISHED …` (RFC 7162 §3.2.10). `earlier` marks messages expunged before the SELECT or
    /// FETCH. Writes nothing for an empty set, which the grammar does not allow.
    pub fn vanished(&mut self, earlier: bool, uids: &UidSet) {
        if uids.is_empty() {
            return;
        }
        self.out.extend_from_slice(b"* VANISHED ");
        if earlier {
            self.out.extend_from_slice(b"(EARLIER) ");
        }
        push_set(self.out, uids);
        self.end_line();
    }

    /// `* FLAGS (…)`: the flags in use in the mailbox.
    pub fn flags<'a>(&mut self, system: SystemFlags, keywords: impl IntoIterator<Item = &'a str>) {
        self.out.extend_from_slice(b"* FLAGS ");
        push_flags(self.out, system, false, keywords);
        self.end_line();
    }

    /// `* SEARCH …`, with the highest MODSEQ if a key requires it (RFC 7162 §3.1.5).
    pub fn search(&mut self, numbers: impl IntoIterator<Item = u32>, mod_seq: Option<ModSeq>) {
        self.out.extend_from_slice(b"* SEARCH");
        for number in numbers {
            self.out.push(b' ');
            push_number(self.out, u64::from(number));
        }
        if let Some(mod_seq) = mod_seq {
            self.out.extend_from_slice(b" (MODSEQ ");
            push_number(self.out, mod_seq.0);
            self.out.push(b')');
        }
        self.end_line();
    }

    /// `* ESEARCH (TAG …) …`, for the command with this tag.
    pub fn esearch(&mut self, tag: &Tag, result: &EsearchResponse) {
        self.begin_esearch(tag, result);
        self.end_line();
    }

    /// Writes an unterminated ESEARCH response, so that a sorted result can be appended in chunks
    /// with [`ImapResponseWriter::sorted_numbers`].
    pub fn begin_esearch(&mut self, tag: &Tag, result: &EsearchResponse) {
        self.out.extend_from_slice(b"* ESEARCH (TAG ");
        push_string(self.out, tag.as_str().as_bytes(), false);
        self.out.push(b')');
        if result.by_uid {
            self.out.extend_from_slice(b" UID");
        }
        self.item(b" MIN ", result.min.map(u64::from));
        self.item(b" MAX ", result.max.map(u64::from));
        self.item(b" COUNT ", result.count.map(u64::from));
        if let Some(all) = result.all.as_ref().filter(|all| !all.is_empty()) {
            self.out.extend_from_slice(b" ALL ");
            push_set(self.out, all);
        }
        if let Some((range, numbers)) = &result.partial {
            self.out.extend_from_slice(format!(" PARTIAL ({range} ").as_bytes());
            match numbers.is_empty() {
                true => self.out.extend_from_slice(b"NIL"),
                false => self.sorted_numbers(numbers),
            }
            self.out.push(b')');
        }
        self.item(b" MODSEQ ", result.mod_seq.map(|mod_seq| mod_seq.0));
    }

    /// Writes numbers in the given order as a `sequence-set` (RFC 5267 §3.2), merging consecutive
    /// numbers into ranges.
    pub fn sorted_numbers(&mut self, numbers: &[u32]) {
        let runs = numbers.chunk_by(|a, b| a.checked_add(1) == Some(*b));
        for (index, run) in runs.enumerate() {
            if index > 0 {
                self.out.push(b',');
            }
            let (Some(first), Some(last)) = (run.first(), run.last()) else {
                continue;
            };
            push_number(self.out, u64::from(*first));
            if run.len() > 1 {
                self.out.push(b':');
                push_number(self.out, u64::from(*last));
            }
        }
    }

    /// Writes `* n FETCH (…` and returns a writer for the items.
    pub fn fetch(&mut self, sequence: u32) -> FetchResponseWriter<'_> {
        FetchResponseWriter::begin(self.out, self.utf8, sequence)
    }

    /// Writes the start of a FETCH response or, in UIDONLY mode, of `* uid UIDFETCH (…`
    /// (RFC 9586 §3.3).
    pub fn fetch_by_number_or_uid(
        &mut self,
        sequence: u32,
        uid: Uid,
        uid_only: bool,
    ) -> FetchResponseWriter<'_> {
        match uid_only {
            true => FetchResponseWriter::begin_by_uid(self.out, self.utf8, uid),
            false => self.fetch(sequence),
        }
    }

    fn item(&mut self, name: &[u8], value: Option<u64>) {
        if let Some(value) = value {
            self.out.extend_from_slice(name);
            push_number(self.out, value);
        }
    }

    fn numbered(&mut self, number: u32, rest: &[u8]) {
        self.out.extend_from_slice(b"* ");
        push_number(self.out, u64::from(number));
        self.out.extend_from_slice(rest);
    }

    fn line(&mut self, parts: &[&[u8]]) {
        parts.iter().for_each(|part| self.out.extend_from_slice(part));
        self.end_line();
    }

    fn end_line(&mut self) {
        self.out.extend_from_slice(b"\r\n");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(crate) fn printed(utf8: bool, print: impl FnOnce(&mut ImapResponseWriter<'_>)) -> String {
        let mut out = Vec::new();
        print(&mut ImapResponseWriter::new(&mut out, utf8));
        String::from_utf8(out).unwrap()
    }

    fn set(uids: &[u32]) -> UidSet {
        uids.iter().filter_map(|uid| Uid::new(*uid)).collect()
    }

    #[test]
    fn tells_of_the_mailbox() {
        let seen = printed(false, |w| {
            w.capability("IMAP4rev1 IMAP4rev2");
            w.enabled(["CONDSTORE", "QRESYNC"]);
            w.exists(23);
            w.recent(0);
            w.expunge(4_294_967_295);
            w.vanished(true, &set(&[1, 2, 3, 9]));
            w.vanished(false, &set(&[7]));
            w.vanished(false, &set(&[]));
            w.flags(SystemFlags::SEEN | SystemFlags::DRAFT, ["$Junk"]);
        });
        let lines = [
            "* CAPABILITY IMAP4rev1 IMAP4rev2",
            "* ENABLED CONDSTORE QRESYNC",
            "* 23 EXISTS",
            "* 0 RECENT",
            "* 4294967295 EXPUNGE",
            "* VANISHED (EARLIER) 1:3,9",
            "* VANISHED 7",
            "* FLAGS (\\Seen \\Draft $Junk)",
            "",
        ];
        assert_eq!(seen, lines.join("\r\n"));
    }

    #[test]
    fn tells_search_results() {
        let tag = Tag::parse(b"A\\28").or(Tag::parse(b"A28")).unwrap();
        let seen = printed(false, |w| {
            w.search([2, 84, 882], None);
            w.search([], None);
            w.search([2], Some(ModSeq(917_162_500)));
            w.esearch(&tag, &EsearchResponse::default());
            w.esearch(
                &tag,
                &EsearchResponse {
                    by_uid: true,
                    all: Some(set(&[])),
                    ..EsearchResponse::default()
                },
            );
            let all = EsearchResponse {
                min: Some(2),
                max: Some(47),
                count: Some(3),
                all: Some(set(&[2, 10, 11])),
                partial: None,
                mod_seq: Some(ModSeq(5)),
                by_uid: false,
            };
            w.esearch(&tag, &all);
            // RFC 5267 §3.2
            w.begin_esearch(&tag, &EsearchResponse::default());
            w.buffer().extend_from_slice(b" ALL ");
            w.sorted_numbers(&[3, 2, 1, 5, 6, 7, u32::MAX, 1]);
            w.end_line();
        });
        let lines = [
            "* SEARCH 2 84 882",
            "* SEARCH",
            "* SEARCH 2 (MODSEQ 917162500)",
            "* ESEARCH (TAG \"A28\")",
            "* ESEARCH (TAG \"A28\") UID",
            "* ESEARCH (TAG \"A28\") MIN 2 MAX 47 COUNT 3 ALL 2,10:11 MODSEQ 5",
            "* ESEARCH (TAG \"A28\") ALL 3,2,1,5:7,4294967295,1",
            "",
        ];
        assert_eq!(seen, lines.join("\r\n"));
    }

    #[test]
    fn tells_who_it_is() {
        let seen = printed(false, |w| {
            w.id([("name", Some("Mailrook \"1\"")), ("os", None)]);
            w.id([]);
        });
        assert_eq!(seen, "* ID (\"name\" \"Mailrook \\\"1\\\"\" \"os\" NIL)\r\n* ID NIL\r\n");
    }
}
