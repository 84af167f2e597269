//! Mail that was deleted between two times.

use mailrook_store_api::{
    meta::AccountRecord,
    shard::{AccountOperation, MailboxRef, NewMailbox},
};
use mailrook_types::{MailboxName, Timestamp};

use super::{PreparedMessage, TestCluster, one_uid};
use crate::{account_state::AccountState, selection::Selection};

/// Messages deleted from `since_ms` on, as `MAILBOX:SUBJECT`. Their bodies must be readable.
fn deleted(cluster: &TestCluster, record: &AccountRecord, since_ms: i64) -> Vec<String> {
    let selection = Selection { deleted_since: Some(Timestamp(since_ms)), ..Selection::default() };
    let place = (record.shard, record.id);
    let listed = AccountState::salvage(cluster, place, selection.deleted_since, |state| {
        let mut found = Vec::new();
        for mailbox in selection.candidates(state)? {
            for message in &mailbox.messages {
                let (_, subject) = message.sender_and_subject();
                assert!(state.body(message)?.ends_with(format!("{subject}\r\n").as_bytes()));
                found.push(format!("{}:{subject}", mailbox.info.name));
            }
        }
        Ok(found)
    });
    listed.unwrap()
}

fn file(cluster: &mut TestCluster, record: &AccountRecord, uid: u32, to: &str) {
    let operation = AccountOperation::Copy {
        mailbox: cluster.mailbox_id(record, "INBOX"),
        uids: one_uid(uid),
        to: MailboxRef::Name(MailboxName::parse(to).unwrap()),
        remove_originals: true,
    };
    cluster.operate(record.shard, record.id, operation);
}

#[test]
fn mail_that_arrived_and_was_deleted_between_two_times_is_found() {
    let mut cluster = TestCluster::new();
    let a = cluster.add("a@example.test");
    for subject in ["early", "old", "late"] {
        cluster.deliver(&a, subject);
    }
    cluster.back_up();
    cluster.remove(&a, "INBOX", 1);
    let since_ms = cluster.time_ms + 1;
    cluster.deliver(&a, "brief");
    cluster.remove(&a, "INBOX", 2);
    cluster.remove(&a, "INBOX", 4);
    // Long enough for the server to free the bodies.
    cluster.time_ms += 86_400_000;
    cluster.deliver(&a, "kept");
    cluster.until_ms = cluster.time_ms;
    cluster.remove(&a, "INBOX", 3);
    assert_eq!(deleted(&cluster, &a, since_ms), ["INBOX:old", "INBOX:brief"]);
}

#[test]
fn mail_that_was_restored_and_deleted_again_is_found_once() {
    let mut cluster = TestCluster::new();
    let a = cluster.add("a@example.test");
    cluster.back_up();
    let message = PreparedMessage::new(b"Subject: twin\r\n\r\ntwin\r\n").unwrap();
    let mut uids = 1..;
    // Two identical messages are deleted, and then their restored copies.
    for copies in [2, 1, 2] {
        cluster.time_ms += 1;
        for _ in 0..copies {
            cluster.deliver_dated(&a, &message, message.chunks().to_vec(), Some(Timestamp(1_000)));
        }
        for uid in uids.by_ref().take(copies) {
            cluster.remove(&a, "INBOX", uid);
        }
        assert_eq!(deleted(&cluster, &a, 0), ["INBOX:twin"; 2]);
    }
    cluster.deliver(&a, "twin");
    cluster.remove(&a, "INBOX", 6);
    assert_eq!(deleted(&cluster, &a, 0).len(), 3);

    // The original was filed before it was deleted.
    for (uid, sent_uid) in [(7, 1), (8, 2)] {
        cluster.time_ms += 1;
        cluster.deliver_dated(&a, &message, message.chunks().to_vec(), Some(Timestamp(2_000)));
        file(&mut cluster, &a, uid, "Sent");
        cluster.remove(&a, "Sent", sent_uid);
    }
    assert_eq!(deleted(&cluster, &a, 0)[3..], ["Sent:twin"]);
}

#[test]
fn trash_and_deleted_mailboxes_count_and_filing_does_not() {
    let mut cluster = TestCluster::new();
    let a = cluster.add("a@example.test");
    cluster.back_up();
    let name = MailboxName::parse("Project").unwrap();
    let new = NewMailbox { name: name.clone(), special_use: None, subscribed: true };
    cluster.operate(a.shard, a.id, AccountOperation::CreateMailbox(new));
    for (uid, (subject, to)) in (1..).zip([
        ("emptied", "Trash"),
        ("trashed", "Trash"),
        ("filed", "Sent"),
        ("plan", "Project"),
    ]) {
        cluster.deliver(&a, subject);
        file(&mut cluster, &a, uid, to);
    }
    cluster.remove(&a, "Trash", 1);
    cluster.operate(a.shard, a.id, AccountOperation::DeleteMailbox(name));
    assert_eq!(deleted(&cluster, &a, 0), ["INBOX:emptied", "INBOX:trashed", "Project:plan"]);
}

#[test]
fn deleted_mail_has_the_rights_that_held_at_every_deletion() {
    let mut cluster = TestCluster::new();
    let a = cluster.add("a@example.test");
    cluster.back_up();
    for (uid, rights) in (1..).zip(["lrs", "lp", "lr"]) {
        cluster.share_inbox(&a, rights);
        cluster.deliver(&a, rights);
        cluster.remove(&a, "INBOX", uid);
    }
    let deleted = AccountState::salvage(&cluster, (a.shard, a.id), Some(Timestamp(0)), |state| {
        Ok(state.replay.deletions.contents(&state.contents()?))
    });
    assert_eq!(deleted.unwrap()[0].acl[0].rights.to_string(), "l");
}

#[test]
fn folder_that_was_renamed_into_the_trash_has_its_former_name() {
    let mut cluster = TestCluster::new();
    let a = cluster.add("a@example.test");
    cluster.back_up();
    let name = |text| MailboxName::parse(text).unwrap();
    for (uid, folder) in (1..).zip(["Work/Projects/2026", "Undone"]) {
        let new = NewMailbox { name: name(folder), special_use: None, subscribed: true };
        cluster.operate(a.shard, a.id, AccountOperation::CreateMailbox(new));
        cluster.deliver(&a, "plan");
        file(&mut cluster, &a, uid, folder);
    }
    for (from, to) in [
        ("Work/Projects", "Trash/Projects"),
        ("Trash/Projects", "Trash/Old"),
        ("Undone", "Trash/Undone"),
        ("Trash/Undone", "Back"),
    ] {
        let rename = AccountOperation::RenameMailbox { from: name(from), to: name(to) };
        cluster.operate(a.shard, a.id, rename);
    }
    let since_ms = cluster.time_ms + 1;
    for folder in ["Trash/Old/2026", "Back"] {
        cluster.operate(a.shard, a.id, AccountOperation::DeleteMailbox(name(folder)));
    }
    assert_eq!(deleted(&cluster, &a, since_ms), ["Back:plan", "Work/Projects/2026:plan"]);
}
