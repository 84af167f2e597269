//! Status responses and continuations (RFC 9051 §7.1, §7.6).

use base64::{Engine as _, engine::general_purpose::STANDARD};

use super::{
    ImapResponseWriter,
    primitive::{push_flags, push_number, push_set, push_string, push_text},
};
use crate::{
    command::{NotifyEventSet, Tag},
    error::ParseError,
    response::{ImapResponseCode, ResponseStatus},
};

impl ImapResponseWriter<'_> {
    /// `tag OK [CODE] text`: the tagged response that completes a command.
    pub fn tagged(
        &mut self,
        tag: &Tag,
        status: ResponseStatus,
        code: Option<&ImapResponseCode>,
        text: &str,
    ) {
        self.out.extend_from_slice(tag.as_str().as_bytes());
        self.status(status, code, text);
    }

    /// `* OK [CODE] text`
    pub fn untagged(
        &mut self,
        status: ResponseStatus,
        code: Option<&ImapResponseCode>,
        text: &str,
    ) {
        self.out.push(b'*');
        self.status(status, code, text);
    }

    /// Writes the response to a parse error, tagged if the tag could be parsed.
    pub fn parse_error(&mut self, tag: Option<&Tag>, error: &ParseError) {
        let text = error.to_string();
        match tag {
            Some(tag) => {
                self.tagged(tag, error.response_status(), error.response_code().as_ref(), &text)
            }
            // An untagged NO is only a warning, whereas an untagged BAD reports a command that was
            // not understood.
            None => self.untagged(ResponseStatus::Bad, error.response_code().as_ref(), &text),
        }
    }

    /// `+ text`: the client may send its literal, or IDLE has begun.
    pub fn continuation(&mut self, text: &str) {
        self.out.extend_from_slice(b"+ ");
        push_text(self.out, text, self.utf8);
        self.end_line();
    }

    /// `+ base64`: a SASL challenge, which may be empty.
    pub fn challenge(&mut self, challenge: &[u8]) {
        self.out.extend_from_slice(b"+ ");
        self.out.extend_from_slice(STANDARD.encode(challenge).as_bytes());
        self.end_line();
    }

    fn status(&mut self, status: ResponseStatus, code: Option<&ImapResponseCode>, text: &str) {
        self.out.push(b' ');
        self.out.extend_from_slice(status.as_str().as_bytes());
        self.out.push(b' ');
        if let Some(code) = code {
            self.code(code);
        }
        push_text(self.out, text, self.utf8);
        self.end_line();
    }

    /// Writes the response code in brackets, followed by a space. Writes nothing for a code with an
    /// empty set, which the grammar does not allow.
    fn code(&mut self, code: &ImapResponseCode) {
        let empty = match code {
            ImapResponseCode::AppendUid(_, set) | ImapResponseCode::Modified(set) => set.is_empty(),
            ImapResponseCode::CopyUid(_, source, destination) => {
                source.is_empty() || destination.is_empty()
            }
            _ => false,
        };
        if empty {
            return;
        }
        self.out.push(b'[');
        self.out.extend_from_slice(code.name().as_bytes());
        self.code_arguments(code);
        self.out.extend_from_slice(b"] ");
    }

    fn code_arguments(&mut self, code: &ImapResponseCode) {
        let out = &mut *self.out;
        match code {
            ImapResponseCode::AppendUid(validity, set) => {
                push_argument(out, u64::from(validity.get()));
                out.push(b' ');
                push_set(out, set);
            }
            ImapResponseCode::CopyUid(validity, source, destination) => {
                push_argument(out, u64::from(validity.get()));
                out.push(b' ');
                push_set(out, source);
                out.push(b' ');
                push_set(out, destination);
            }
            ImapResponseCode::Modified(set) => {
                out.push(b' ');
                push_set(out, set);
            }
            ImapResponseCode::BadCharset => out.extend_from_slice(b" (US-ASCII UTF-8)"),
            ImapResponseCode::BadUrl(url) => {
                out.push(b' ');
                push_text(out, &url.replace(']', "%5D"), false);
            }
            ImapResponseCode::BadEvent => {
                let names = NotifyEventSet::ALL.map(|(_, name)| name).join(" ");
                out.extend_from_slice(format!(" ({names})").as_bytes());
            }
            ImapResponseCode::MetadataLongEntries(bytes)
            | ImapResponseCode::MetadataMaxSize(bytes) => {
                push_argument(out, *bytes);
            }
            ImapResponseCode::Capability(capabilities) => {
                out.push(b' ');
                push_text(out, capabilities, false);
            }
            ImapResponseCode::HighestModSeq(mod_seq) => push_argument(out, mod_seq.0),
            ImapResponseCode::InProgress { tag, progress } => {
                out.extend_from_slice(b" (");
                push_string(out, tag.as_str().as_bytes(), false);
                match progress {
                    Some((done, of)) => {
                        push_argument(out, u64::from(*done));
                        push_argument(out, u64::from(*of));
                    }
                    None => out.extend_from_slice(b" NIL NIL"),
                }
                out.push(b')');
            }
            ImapResponseCode::MailboxId(id) => out.extend_from_slice(format!(" ({id})").as_bytes()),
            ImapResponseCode::PermanentFlags { flags, new_keywords } => {
                out.push(b' ');
                let keywords = flags.keywords.iter().map(|keyword| keyword.as_str());
                push_flags(out, flags.system, false, keywords.chain(new_keywords.then_some("\\*")));
            }
            ImapResponseCode::UidNext(number) | ImapResponseCode::Unseen(number) => {
                push_argument(out, u64::from(*number))
            }
            ImapResponseCode::UidValidity(validity) => {
                push_argument(out, u64::from(validity.get()))
            }
            _ => {}
        }
    }
}

fn push_argument(out: &mut Vec<u8>, number: u64) {
    out.push(b' ');
    push_number(out, number);
}

#[cfg(test)]
mod tests {
    use mailrook_types::{Flags, MailboxId, ModSeq, SystemFlags, Uid, UidSet, UidValidity};

    use super::*;
    use crate::writer::tests::printed;

    fn set(uids: &[u32]) -> UidSet {
        uids.iter().filter_map(|uid| Uid::new(*uid)).collect()
    }

    #[test]
    fn prints_every_code_with_arguments() {
        let validity = UidValidity::new(38505).unwrap();
        for (code, wire) in [
            (ImapResponseCode::AppendUid(validity, set(&[3955])), "[APPENDUID 38505 3955] "),
            (ImapResponseCode::AppendUid(validity, set(&[])), ""),
            (
                ImapResponseCode::CopyUid(
                    validity,
                    set(&[304, 319, 320]),
                    set(&[3956, 3957, 3958]),
                ),
                "[COPYUID 38505 304,319:320 3956:3958] ",
            ),
            (ImapResponseCode::Modified(set(&[7, 9])), "[MODIFIED 7,9] "),
            (ImapResponseCode::BadCharset, "[BADCHARSET (US-ASCII UTF-8)] "),
            (ImapResponseCode::Capability("IMAP4rev2 IDLE".into()), "[CAPABILITY IMAP4rev2 IDLE] "),
            (
                ImapResponseCode::HighestModSeq(ModSeq(715_194_045_007)),
                "[HIGHESTMODSEQ 715194045007] ",
            ),
            (ImapResponseCode::MailboxId(MailboxId(12).into()), "[MAILBOXID (m12)] "),
            (
                ImapResponseCode::PermanentFlags {
                    flags: Flags::system(SystemFlags::SEEN),
                    new_keywords: true,
                },
                "[PERMANENTFLAGS (\\Seen \\*)] ",
            ),
            (
                ImapResponseCode::PermanentFlags { flags: Flags::default(), new_keywords: false },
                "[PERMANENTFLAGS ()] ",
            ),
            (ImapResponseCode::UidNext(4392), "[UIDNEXT 4392] "),
            (ImapResponseCode::Unseen(17), "[UNSEEN 17] "),
            (ImapResponseCode::UidValidity(validity), "[UIDVALIDITY 38505] "),
            (
                ImapResponseCode::InProgress {
                    tag: Tag::parse(b"A001").unwrap(),
                    progress: Some((454, 1000)),
                },
                "[INPROGRESS (\"A001\" 454 1000)] ",
            ),
            (
                ImapResponseCode::InProgress { tag: Tag::parse(b"A001").unwrap(), progress: None },
                "[INPROGRESS (\"A001\" NIL NIL)] ",
            ),
            (ImapResponseCode::BadUrl("/a]/;UID=1".into()), "[BADURL /a%5D/;UID=1] "),
            (ImapResponseCode::ReadOnly, "[READ-ONLY] "),
            (ImapResponseCode::MetadataLongEntries(2199), "[METADATA LONGENTRIES 2199] "),
            (ImapResponseCode::MetadataTooMany, "[METADATA TOOMANY] "),
            (
                ImapResponseCode::BadEvent,
                "[BADEVENT (MessageNew MessageExpunge FlagChange MailboxName SubscriptionChange \
                 MailboxMetadataChange ServerMetadataChange)] ",
            ),
            (ImapResponseCode::UnknownCte, "[UNKNOWN-CTE] "),
        ] {
            let line = printed(false, |w| w.untagged(ResponseStatus::Ok, Some(&code), "done"));
            assert_eq!(line, format!("* OK {wire}done\r\n"));
        }
    }

    #[test]
    fn answers_what_was_no_command() {
        let tag = Tag::parse(b"a1").unwrap();
        let line = printed(false, |w| {
            w.parse_error(Some(&tag), &ParseError::UnknownCommand);
            w.parse_error(Some(&tag), &ParseError::LiteralTooLarge(8192));
            w.parse_error(None, &ParseError::NoTag);
        });
        let lines: Vec<&str> = line.split("\r\n").collect();
        assert_eq!(lines[0], "a1 BAD unknown command");
        assert_eq!(lines[1], "a1 NO [TOOBIG] literal exceeds the limit of 8192 bytes");
        assert!(lines[2].starts_with("* BAD expected a tag of at most"));
    }

    #[test]
    fn asks_to_go_on() {
        let line = printed(false, |w| {
            w.continuation("OK");
            w.challenge(b"");
            w.challenge(b"r=abc");
        });
        assert_eq!(line, "+ OK\r\n+ \r\n+ cj1hYmM=\r\n");
    }
}
