//! GETMETADATA, SETMETADATA and NOTIFY, with the examples of RFC 5464 and RFC 5465.

use super::{c, refused, text};
use crate::{
    command::{
        FetchItem, GetMetadataCommand, ImapCommand, MetadataDepth, MetadataEntryName,
        NotifyEventGroup, NotifyEventSet, NotifyMailboxFilter, NotifySetCommand,
        SelectedMailboxEvents, SetMetadataCommand,
    },
    error::{ParseError, ParseErrorKind},
    response::ImapResponseCode,
};

fn entry(name: &str) -> MetadataEntryName {
    MetadataEntryName::parse(name).unwrap()
}

#[test]
fn asking_for_annotations() {
    let get = |mailbox: &str, entries: &[&str]| GetMetadataCommand {
        mailbox: text(mailbox),
        entries: entries.iter().map(|name| entry(name)).collect(),
        ..GetMetadataCommand::default()
    };
    let is = |line: &str, wanted: GetMetadataCommand| {
        assert_eq!(c(line), ImapCommand::GetMetadata(wanted), "{line}");
    };
    let both = ["/shared/comment", "/private/comment"];
    is("a1 GETMETADATA \"\" /shared/comment", get("", &both[..1]));
    is("a1 GETMETADATA \"INBOX\" (/shared/comment /private/comment)", get("INBOX", &both));
    is("a1 GETMETADATA \"INBOX\" /shared/comment /private/comment", get("INBOX", &both));
    let limited = GetMetadataCommand { max_size: Some(1024), ..get("INBOX", &both) };
    is(
        "a1 GETMETADATA \"INBOX\" (MAXSIZE 1024) (/shared/comment /private/comment)",
        limited.clone(),
    );
    is("a1 GETMETADATA (MAXSIZE 1024) \"INBOX\" (/shared/comment /private/comment)", limited);
    let deep = GetMetadataCommand {
        depth: MetadataDepth::One,
        max_size: Some(9),
        ..get("INBOX", &["/private/filters/values"])
    };
    is("a1 GETMETADATA (DEPTH 1 MAXSIZE 9) INBOX \"/private/filters/values\"", deep);
    for line in [
        "a1 GETMETADATA INBOX",
        "a1 GETMETADATA INBOX ()",
        "a1 GETMETADATA INBOX /comment",
        "a1 GETMETADATA INBOX /shared/*",
        "a1 GETMETADATA (DEPTH 2) INBOX /shared/comment",
        "a1 GETMETADATA (SIZE 2) INBOX /shared/comment",
        "a1 LIST \"\" * RETURN (METADATA)",
    ] {
        assert_eq!(refused(line).kind(), ParseErrorKind::Protocol, "{line}");
    }
    let ImapCommand::List(list) = c("a1 LIST \"\" % RETURN (METADATA (\"/shared/x\") CHILDREN)")
    else {
        panic!("not a LIST");
    };
    assert_eq!(list.returns.metadata, [entry("/shared/x")]);
}

#[test]
fn setting_annotations() {
    let set = |values: &[(&str, Option<&[u8]>)]| {
        let value = |(name, value): &(&str, Option<&[u8]>)| (entry(name), value.map(Vec::from));
        ImapCommand::SetMetadata(SetMetadataCommand {
            mailbox: text("INBOX"),
            values: values.iter().map(value).collect(),
        })
    };
    let comment = "My new comment across\r\ntwo lines.\r\n";
    assert_eq!(
        c(&format!("a1 SETMETADATA INBOX (/private/comment {{35}}\r\n{comment})")),
        set(&[("/private/comment", Some(comment.as_bytes()))])
    );
    assert_eq!(
        c("a1 SETMETADATA INBOX (/private/comment NIL /shared/comment \"\")"),
        set(&[("/private/comment", None), ("/shared/comment", Some(b""))])
    );
    assert_eq!(
        c("a1 SETMETADATA INBOX (/private/comment ~{3+}\r\na\0b)"),
        set(&[("/private/comment", Some(b"a\0b"))])
    );
    for line in [
        "a1 SETMETADATA INBOX (/private/comment)",
        "a1 SETMETADATA INBOX (/private \"x\")",
        "a1 SETMETADATA INBOX (/private/comment {1+}\r\n\0)",
    ] {
        assert_eq!(refused(line).kind(), ParseErrorKind::Protocol, "{line:?}");
    }
}

#[test]
fn watching_mailboxes() {
    let set = |line: &str| match c(line) {
        ImapCommand::Notify(Some(set)) => set,
        other => panic!("not a NOTIFY SET: {other:?}"),
    };
    assert_eq!(c("a1 notify none"), ImapCommand::Notify(None));
    let first = set(
        "a1 notify set status (selected MessageNew (uid body.peek[header.fields (from to subject)]) \
         MessageExpunge) (subtree Lists MessageNew)",
    );
    let selected = first.selected.unwrap();
    assert!(first.status && !selected.delayed);
    let both = NotifyEventSet::MESSAGE_NEW | NotifyEventSet::MESSAGE_EXPUNGE;
    assert_eq!((selected.events, selected.fetch.len()), (both, 2));
    assert_eq!(selected.fetch[0], FetchItem::Uid);
    let group = |mailboxes, events| NotifyEventGroup { mailboxes, events };
    let lists = NotifyMailboxFilter::Subtree(vec![text("Lists")]);
    assert_eq!(first.groups, [group(lists, NotifyEventSet::MESSAGE_NEW)]);
    let second = set(
        "a1 notify set (mailboxes INBOX (Messagenew messageExpunge)) (personal (SubscriptionChange)) \
         (subtree (a b) NONE) (selected-delayed NONE)",
    );
    let delayed = SelectedMailboxEvents { delayed: true, ..SelectedMailboxEvents::default() };
    let groups = vec![
        group(NotifyMailboxFilter::Mailboxes(vec![text("INBOX")]), both),
        group(NotifyMailboxFilter::Personal, NotifyEventSet::SUBSCRIPTION_CHANGE),
        group(NotifyMailboxFilter::Subtree(vec![text("a"), text("b")]), NotifyEventSet::NONE),
    ];
    let wanted = NotifySetCommand { status: false, selected: Some(delayed), groups };
    assert_eq!(second, wanted);
    for line in [
        "a1 NOTIFY",
        "a1 NOTIFY SET",
        "a1 NOTIFY SET STATUS",
        "a1 NOTIFY SET (selected (MessageNew))",
        "a1 NOTIFY SET (selected (MessageNew FlagChange))",
        "a1 NOTIFY SET (selected (MailboxName))",
        "a1 NOTIFY SET (selected NONE) (selected-delayed NONE)",
        "a1 NOTIFY SET (personal (MessageNew (UID) MessageExpunge))",
        "a1 NOTIFY SET (others (MessageNew))",
        "a1 NOTIFY SET (personal ())",
    ] {
        assert_eq!(refused(line).kind(), ParseErrorKind::Protocol, "{line}");
    }
    let unknown = refused("a1 NOTIFY SET (personal (AnnotationChange))");
    assert_eq!(unknown, ParseError::BadEvent);
    assert_eq!(
        (unknown.kind(), unknown.response_code()),
        (ParseErrorKind::Request, Some(ImapResponseCode::BadEvent))
    );
}
