//! SETMETADATA (RFC 5464 §4.3).

use std::collections::BTreeMap;

use mailrook_types::MailboxId;

use crate::{
    AccountOperationReply, AnnotationUpdate, CommandRefusal, SERVER_MAILBOX_ID,
    annotation::AnnotationEdit,
    limits::{ANNOTATION_LEN_MAX, ANNOTATION_NAME_MAX, ANNOTATIONS_MAX},
    mailbox_edit::MailboxEdit,
    transaction::{AccountEdit, HandlerResult},
};

pub(crate) fn apply(
    account: &mut AccountEdit<'_>,
    mailbox: MailboxId,
    annotations: &[AnnotationUpdate],
) -> HandlerResult<AccountOperationReply> {
    if mailbox != SERVER_MAILBOX_ID {
        MailboxEdit::open(account, mailbox)?;
    }
    check_bounds(annotations)?;
    // If a name is repeated, the last value wins.
    let by_entry: BTreeMap<&str, Option<&[u8]>> =
        annotations.iter().map(|new| (&*new.entry, new.value.as_deref())).collect();
    let mut edit = AnnotationEdit::open(account)?;
    for (entry, value) in by_entry {
        edit.set(account, mailbox, entry, value)?;
    }
    edit.require_room()?;
    Ok(match edit.commit(account) {
        Some(modseq) => AccountOperationReply::Annotated(modseq),
        None => AccountOperationReply::Done,
    })
}

fn check_bounds(annotations: &[AnnotationUpdate]) -> Result<(), CommandRefusal> {
    let limit = |text: String| Err(CommandRefusal::Limit(text));
    if annotations.len() > ANNOTATIONS_MAX as usize {
        return limit(format!("{ANNOTATIONS_MAX} annotations"));
    }
    let is_long = |new: &AnnotationUpdate| {
        let len = new.value.as_ref().map_or(0, Vec::len);
        len > ANNOTATION_LEN_MAX || new.entry.len() > ANNOTATION_NAME_MAX
    };
    match annotations.iter().any(is_long) {
        true => limit(format!(
            "{ANNOTATION_LEN_MAX} bytes of an annotation, {ANNOTATION_NAME_MAX} of its name"
        )),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use mailrook_types::{MailboxId, ModSeq};

    use crate::{
        AccountAdminOperation, AccountChanges, AccountOperation, AccountOperationReply,
        AnnotationUpdate, CommandRefusal, SERVER_MAILBOX_ID, ShardAnswer, ShardCommand, ShardQuery,
        limits::{ANNOTATION_BYTES_MAX, ANNOTATION_LEN_MAX},
        testing::*,
    };

    fn set(
        world: &mut World,
        mailbox: MailboxId,
        annotations: &[(&str, Option<&[u8]>)],
    ) -> Result<AccountOperationReply, CommandRefusal> {
        let new = |(entry, value): &(&str, Option<&[u8]>)| AnnotationUpdate {
            entry: (*entry).to_owned(),
            value: value.map(<[u8]>::to_vec),
        };
        let annotations = annotations.iter().map(new).collect();
        world.change(AccountOperation::Annotate { mailbox, annotations })
    }

    /// Annotations of a mailbox, as `entry=value`.
    fn told(world: &World, mailbox: MailboxId) -> Vec<String> {
        let query =
            ShardQuery::Annotations { account: ACCOUNT, mailbox: Some(mailbox), with_values: true };
        let ShardAnswer::Annotations(all) = world.ask(&query) else {
            panic!("no annotations");
        };
        let text = |value: &[u8]| String::from_utf8_lossy(value).into_owned();
        all.iter().map(|one| format!("{}={}", one.entry, text(&one.value))).collect()
    }

    fn changes(world: &World, since: ModSeq) -> AccountChanges {
        match world.ask(&ShardQuery::AccountChanges { account: ACCOUNT, since }) {
            ShardAnswer::AccountChanges(changes) => changes,
            other => panic!("no changes: {other:?}"),
        }
    }

    #[test]
    fn they_are_set_changed_and_removed_together() {
        let mut world = World::new();
        let before = world.pairs();
        let first = [("/private/comment", Some(&b"a"[..])), ("/shared/x", None)];
        set(&mut world, INBOX, &first).unwrap();
        let second = [("/private/b", Some(&b"old"[..])), ("/private/b", Some(b""))];
        set(&mut world, INBOX, &second).unwrap();
        assert_eq!(told(&world, INBOX), ["/private/b=", "/private/comment=a"]);
        assert_eq!(told(&world, SERVER_MAILBOX_ID), [""; 0]);
        set(&mut world, SERVER_MAILBOX_ID, &[("/private/comment", Some(b"s"))]).unwrap();
        assert_eq!(told(&world, SERVER_MAILBOX_ID), ["/private/comment=s"]);
        let gone = set(&mut world, MailboxId(77), &[("/private/b", None)]);
        assert_eq!(gone, Err(CommandRefusal::NoSuchMailbox));
        set(&mut world, SERVER_MAILBOX_ID, &[("/private/comment", None)]).unwrap();
        let all = [("/private/comment", None), ("/private/b", None)];
        set(&mut world, INBOX, &all).unwrap();
        assert_eq!(world.pairs(), before);
    }

    #[test]
    fn they_go_where_their_mailbox_goes() {
        let mut world = World::new();
        let id = world.create("a").unwrap();
        set(&mut world, id, &[("/private/comment", Some(b"a"))]).unwrap();
        set(&mut world, INBOX, &[("/private/comment", Some(b"in"))]).unwrap();
        let rename = |from: &str, to: &str| AccountOperation::RenameMailbox {
            from: name(from),
            to: name(to),
        };
        world.change(rename("a", "b")).unwrap();
        assert_eq!(told(&world, id), ["/private/comment=a"]);
        // RFC 5464 §4.1: the annotations of INBOX are copied.
        world.change(rename("INBOX", "old")).unwrap();
        let old = MailboxId(id.0 + 1);
        for mailbox in [INBOX, old] {
            assert_eq!(told(&world, mailbox), ["/private/comment=in"]);
        }
        world.change(AccountOperation::DeleteMailbox(name("b"))).unwrap();
        world.apply(&ShardCommand::Tick);
        assert_eq!(told(&world, id), [""; 0]);
        set(&mut world, SERVER_MAILBOX_ID, &[("/private/comment", Some(b"s"))]).unwrap();
        let delete = AccountOperation::Account(AccountAdminOperation::Delete);
        world.change(delete).unwrap();
        for _ in 0..3 {
            world.now += 86_400_000;
            world.apply(&ShardCommand::Tick);
        }
        assert_eq!(world.pairs(), 2, "the mark, and how far the sweep has come");
    }

    #[test]
    fn there_is_a_limit_and_less_is_never_refused() {
        let mut world = World::new();
        let value = vec![b'x'; ANNOTATION_LEN_MAX];
        let too_long = vec![b'x'; ANNOTATION_LEN_MAX + 1];
        let refused = set(&mut world, INBOX, &[("/private/a", Some(&too_long))]);
        assert!(matches!(refused, Err(CommandRefusal::Limit(_))));
        let fit = ANNOTATION_BYTES_MAX / (ANNOTATION_LEN_MAX as u64 + 20);
        for n in 0..fit {
            let entry = format!("/private/{n:03}");
            set(&mut world, INBOX, &[(&entry, Some(&value))]).unwrap();
        }
        let many = [("/private/y", Some(&value[..])), ("/private/z", Some(&value))];
        let refused = set(&mut world, INBOX, &many);
        assert_eq!(refused, Err(CommandRefusal::TooManyAnnotations));
        assert_eq!(told(&world, INBOX).len() as u64, fit);
        let smaller = [("/private/000", Some(&b"x"[..])), ("/private/001", None)];
        set(&mut world, INBOX, &smaller).unwrap();
        set(&mut world, INBOX, &many[..1]).unwrap();
    }

    #[test]
    fn changes_are_told_by_mailbox() {
        let mut world = World::new();
        let (a, b) = (world.create("a").unwrap(), world.create("b").unwrap());
        let start = changes(&world, ModSeq::ZERO);
        let ids = |changes: &AccountChanges| -> Vec<MailboxId> {
            changes.changed.iter().map(|status| status.id).collect()
        };
        assert_eq!(ids(&start), [INBOX, a, b]);
        assert_eq!(ids(&changes(&world, start.modseq)), []);
        world.append(2);
        let next = changes(&world, start.modseq);
        assert_eq!((ids(&next), next.names_digest), (vec![INBOX], start.names_digest));
        assert_eq!(next.changed[0].messages, 2);
        let subscribe = AccountOperation::Subscribe { name: name("a"), subscribed: true };
        world.change(subscribe).unwrap();
        let subscribed = changes(&world, next.modseq);
        assert_eq!(ids(&subscribed), []);
        assert_ne!(subscribed.names_digest, next.names_digest);
        set(&mut world, b, &[("/private/comment", Some(b"b"))]).unwrap();
        let annotated = changes(&world, subscribed.modseq);
        assert_eq!(annotated.names_digest, subscribed.names_digest);
        assert_eq!(annotated.annotations_modseq, annotated.modseq);
    }
}
