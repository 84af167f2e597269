//! Plans for accounts whose messages are written as `ID:BODY`, with `:DATE` and `!` for `\Deleted`.

use super::{
    Verdict::{Deleted, Here, Missing, Moved, Removed, Shared},
    *,
};

type Account<'a> = &'a [(&'a str, &'a str)];

const MERGE: Rules = Rules::Merge { first_new: MessageId(10), shares_ids: true };

fn body(text: &str) -> BlobHash {
    BlobHash([text.as_bytes()[0]; 32])
}

fn messages(text: &str) -> Vec<Message> {
    let message = |text: &str| {
        let parts = Vec::from_iter(text.trim_end_matches('!').split(':'));
        Message {
            id: MessageId(parts[0].parse().unwrap()),
            body: body(parts[1]),
            date: Timestamp(parts.get(2).map_or(0, |date| date.parse().unwrap())),
            is_marked_deleted: text.ends_with('!'),
        }
    };
    text.split_whitespace().map(message).collect()
}

fn mail(account: Account<'_>) -> LiveMail {
    let mut mail = LiveMail { removed: [body("x")].into(), ..LiveMail::default() };
    for (name, text) in account {
        let (is_trash, messages) = (*name == "Trash", messages(text));
        match *name {
            "kept" => mail.kept = messages,
            name => mail.folders.push(Folder {
                name: MailboxName::parse(name).unwrap(),
                is_trash,
                messages,
            }),
        }
    }
    mail
}

fn judge(rules: Rules, source: Account<'_>, live: Account<'_>) -> Vec<Vec<Verdict>> {
    plan(&mail(source).folders, &mail(live), rules)
}

#[test]
fn restore_adds_what_is_deleted_but_not_what_is_filed_elsewhere() {
    // Message 4 was restored before, and ID 5 was reused.
    let live = [("INBOX", "1:a 9:d 5:o"), ("Work", "2:b"), ("Trash", "3:c"), ("kept", "6:f")];
    let found = judge(Rules::Restore, &[("INBOX", "1:a 2:b 3:c 4:d 5:e 6:f 7:x")], &live);
    assert_eq!(found, [[Here, Moved, Missing, Here, Missing, Missing, Removed]]);
    assert_eq!(judge(Rules::Restore, &[("Trash", "3:c")], &live), [[Here]]);
    assert_eq!(judge(Rules::Restore, &[("INBOX", "1:a")], &[("Work", "9:a")]), [[Moved]]);
}

#[test]
fn restore_counts_equal_messages() {
    let found = judge(Rules::Restore, &[("INBOX", "1:a 2:a 3:a")], &[("INBOX", "2:a")]);
    assert_eq!(found, [[Missing, Here, Missing]]);
    let source = [("Alpha", "1:a 2:b"), ("INBOX", "1:a 2:b")];
    let found = judge(Rules::Restore, &source, &[("INBOX", "1:a"), ("Archive", "2:b")]);
    assert_eq!(found, [[Missing, Missing], [Here, Moved]]);
}

#[test]
fn undelete_lets_one_live_copy_stand_for_all() {
    let live = [("INBOX", "7:b!"), ("Work", "8:a"), ("Trash", "9:c")];
    let found = judge(Rules::Undelete, &[("INBOX", "1:a 2:a 3:b 5:c")], &live);
    assert_eq!(found, [[Moved, Moved, Missing, Missing]]);
}

#[test]
fn merge_adds_only_new_mail_that_no_user_has_deleted() {
    let source = [("INBOX", "1:a 10:b 11:c 12:d 13:e 14:e 15:x")];
    let live = [("Trash", "90:b"), ("kept", "91:c"), ("Work", "92:e")];
    let expected = [Shared, Moved, Deleted, Missing, Moved, Missing, Removed];
    assert_eq!(judge(MERGE, &source, &live), [expected]);
}

#[test]
fn merge_repeats_an_undeletion_unless_the_message_is_still_filed() {
    for (live, expected) in [
        (("kept", "1:a"), Missing),
        (("Trash", "1:a"), Missing),
        (("INBOX", "1:a!"), Missing),
        (("INBOX", "1:a"), Here),
        (("Work", "1:a"), Moved),
        // An earlier message has the same bytes.
        (("INBOX", "1:a:5"), Missing),
    ] {
        assert_eq!(judge(MERGE, &[("INBOX", "10:a")], &[live]), [[expected]], "{live:?}");
    }
    let without_fork = Rules::Merge { first_new: MessageId(0), shares_ids: true };
    assert_eq!(judge(without_fork, &[("INBOX", "10:a")], &[("kept", "1:a")]), [[Missing]]);
    assert_eq!(judge(without_fork, &[("INBOX", "10:a")], &[("kept", "1:a:5")]), [[Deleted]]);
    assert_eq!(judge(MERGE, &[("INBOX", "1:a 10:a")], &[("INBOX", "1:a")]), [[Shared, Missing]]);
}

#[test]
fn merge_into_a_recreated_account_takes_any_id() {
    let rules = Rules::Merge { first_new: MessageId(10), shares_ids: false };
    let found = judge(rules, &[("INBOX", "10:a 11:b")], &[("INBOX", "1:a:5"), ("kept", "2:b")]);
    assert_eq!(found, [[Here, Deleted]]);
}

#[test]
fn first_new_id_is_the_recorded_one_unless_the_messages_contradict_it() {
    for (live, recorded, expected) in [
        ("1:a", Some(4), 4),
        ("1:a 4:z", Some(4), 4),
        ("1:a 3:z", Some(4), 2),
        ("1:a 2:b", None, 3),
        ("1:a 2:z 3:c", None, 2),
        ("", None, 0),
    ] {
        for place in ["INBOX", "kept"] {
            let (source, live) = (messages("1:a 2:b 3:c 4:d"), mail(&[(place, live)]));
            assert_eq!(first_new_id(&source, &live, recorded.map(MessageId)).0, expected);
        }
    }
}

#[test]
fn ids_below_a_copy_from_before_the_fork_are_shared() {
    // Message 2 was moved after the fork.
    let saved = messages("1:a:10 2:b:90 3:c:30 4:d:50 5:e:60");
    for (time, expected) in [(Some(50), 4), (Some(51), 5), (Some(10), 0), (None, 0)] {
        let saved = saved.iter().map(|of| (of.id, of.date));
        assert_eq!(first_id_since(saved, time.map(Timestamp)).0, expected, "{time:?}");
    }
}
