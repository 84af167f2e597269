//! Conversion of the responses that imap-codec parsed.

use std::num::NonZeroU32;

use imap_next::imap_types::{
    core::{QuotedChar, Vec1},
    extensions::{namespace, uidplus},
    fetch::{MessageDataItem, Section},
    flag::{FlagFetch, FlagPerm},
    mailbox::Mailbox,
    response::{self, Capability, Data},
    status::StatusDataItem,
};
use mailrook_types::{ModSeq, Timestamp, Uid, UidSet, UidValidity};

use super::{
    CopyUid, FetchedMessage, InternalDate, ListEntry, MailboxStatus, Namespace, Namespaces,
    lenient,
    response::{Code, Response, Status, StatusKind},
};
use crate::error::printable;

pub(super) fn status(status: response::Status<'_>) -> Response {
    let from_body = |body: &response::StatusBody<'_>| match body.kind {
        response::StatusKind::Ok => StatusKind::Ok,
        response::StatusKind::No => StatusKind::No,
        response::StatusKind::Bad => StatusKind::Bad,
    };
    let (tag, kind, their_code, text) = match status {
        response::Status::Untagged(body) => (None, from_body(&body), body.code, body.text),
        response::Status::Tagged(response::Tagged { tag, body }) => {
            let tag = Some(tag.inner().to_owned());
            (tag, from_body(&body), body.code, body.text)
        }
        response::Status::Bye(bye) => (None, StatusKind::Bye, bye.code, bye.text),
    };
    Response::Status(Status {
        tag,
        kind,
        code: their_code.and_then(code),
        text: printable(text.inner().as_bytes()),
    })
}

pub(super) fn data(data: Data<'_>) -> Response {
    match data {
        Data::Capability(list) => Response::Capability(capabilities(list)),
        Data::List { items, delimiter: separator, mailbox }
        | Data::Lsub { items, delimiter: separator, mailbox } => Response::List(ListEntry {
            name: name(&mailbox),
            delimiter: delimiter(separator),
            attributes: items.iter().map(ToString::to_string).collect(),
        }),
        Data::Namespace { personal, other, shared } => Response::Namespaces(Namespaces {
            personal: namespaces(personal),
            other_users: namespaces(other),
            shared: namespaces(shared),
        }),
        Data::Status { mailbox, items } => {
            Response::MailboxStatus(name(&mailbox), mailbox_status(&items))
        }
        Data::Search(uids, _) => {
            let uids = uids.into_iter().filter_map(uid);
            Response::Search(lenient::sorted_set(uids.map(|uid| (uid, uid)).collect()))
        }
        Data::Exists(count) => Response::Exists(count),
        Data::Expunge(_) | Data::Vanished { .. } => Response::Changed,
        Data::Fetch { items, .. } => fetch(items.into_inner()),
        _ => Response::Other,
    }
}

fn code(code: response::Code<'_>) -> Option<Code> {
    let other = |name: &str| Code::Other(name.to_owned());
    Some(match code {
        response::Code::Capability(list) => Code::Capability(capabilities(list)),
        response::Code::PermanentFlags(flags) => {
            let flags = flags.iter().map(|flag| match flag {
                FlagPerm::Flag(flag) => flag.to_string(),
                FlagPerm::Asterisk => "\\*".to_owned(),
            });
            Code::PermanentFlags(flags.collect())
        }
        response::Code::UidNext(number) => Code::UidNext(uid(number)?),
        response::Code::UidValidity(number) => Code::UidValidity(UidValidity::new(number.get())?),
        response::Code::HighestModSeq(number) => Code::HighestModSeq(ModSeq(number.get())),
        response::Code::AppendUid { uid_validity, uid: number } => {
            Code::AppendUid(UidValidity::new(uid_validity.get())?, uid(number)?)
        }
        response::Code::CopyUid { uid_validity, source, destination } => Code::CopyUid(CopyUid {
            uid_validity: UidValidity::new(uid_validity.get())?,
            source: uid_set(source)?,
            destination: uid_set(destination)?,
        }),
        response::Code::Alert => other("ALERT"),
        response::Code::Parse => other("PARSE"),
        response::Code::ReadOnly => other("READ-ONLY"),
        response::Code::TryCreate => other("TRYCREATE"),
        response::Code::OverQuota => other("OVERQUOTA"),
        response::Code::TooBig => other("TOOBIG"),
        response::Code::Other(code) => lenient::code(code.inner()),
        _ => return None,
    })
}

fn fetch(items: Vec<MessageDataItem<'_>>) -> Response {
    let (mut found_uid, mut message) = (None, FetchedMessage::empty());
    for item in items {
        match item {
            MessageDataItem::Uid(number) => found_uid = uid(number),
            MessageDataItem::Flags(flags) => {
                let flags = flags.iter().filter_map(|flag| match flag {
                    FlagFetch::Flag(flag) => Some(flag.to_string()),
                    FlagFetch::Recent => None,
                });
                message.flags = Some(flags.collect());
            }
            MessageDataItem::ModSeq(number) => message.modseq = Some(ModSeq(number.get())),
            MessageDataItem::Rfc822Size(size) => message.size = Some(size.into()),
            MessageDataItem::InternalDate(date) => {
                let date = date.as_ref();
                message.date = Some(InternalDate {
                    time: Timestamp::from_secs(date.timestamp()),
                    zone_minutes: i16::try_from(date.offset().local_minus_utc() / 60).unwrap_or(0),
                });
            }
            MessageDataItem::BodyExt { section, data, .. } => {
                let data = data.into_option().map(|data| data.into_owned());
                match section {
                    None => message.body = data,
                    Some(Section::Header(None)) => message.header = data,
                    Some(_) => {}
                }
            }
            _ => {}
        }
    }
    Response::fetch(found_uid, message)
}

fn mailbox_status(items: &[StatusDataItem]) -> MailboxStatus {
    let mut status = MailboxStatus::default();
    for item in items {
        match item {
            StatusDataItem::Messages(count) => status.messages = Some(*count),
            StatusDataItem::UidNext(number) => status.uid_next = uid(*number),
            StatusDataItem::UidValidity(number) => {
                status.uid_validity = UidValidity::new(number.get());
            }
            StatusDataItem::HighestModSeq(number) => {
                status.highest_modseq = lenient::modseq(*number);
            }
            _ => {}
        }
    }
    status
}

fn capabilities(list: Vec1<Capability<'_>>) -> Vec<String> {
    let names = list.into_inner().into_iter().map(|capability| match capability {
        // A proxy passes the list on, and some clients compare this one by case.
        Capability::Imap4Rev1 => "IMAP4rev1".to_owned(),
        other => other.to_string(),
    });
    names.collect()
}

fn namespaces(list: Vec<namespace::Namespace<'_>>) -> Vec<Namespace> {
    let list = list.into_iter().map(|namespace| Namespace {
        prefix: namespace.prefix.into_inner().into_owned(),
        delimiter: delimiter(namespace.delimiter),
    });
    list.collect()
}

fn name(mailbox: &Mailbox<'_>) -> Vec<u8> {
    match mailbox {
        Mailbox::Inbox => b"INBOX".to_vec(),
        Mailbox::Other(name) => name.as_ref().to_vec(),
    }
}

fn delimiter(delimiter: Option<QuotedChar>) -> Option<u8> {
    u8::try_from(delimiter?.inner()).ok()
}

fn uid(number: NonZeroU32) -> Option<Uid> {
    Uid::new(number.get())
}

fn uid_set(set: uidplus::UidSet) -> Option<UidSet> {
    let ranges = set.0.into_inner().into_iter().map(|element| match element {
        uidplus::UidElement::Single(only) => Some((uid(only)?, uid(only)?)),
        uidplus::UidElement::Range(a, b) => Some((uid(a.min(b))?, uid(a.max(b))?)),
    });
    ranges.collect::<Option<_>>().map(lenient::sorted_set)
}
