use mailrook_types::SystemFlags;

use super::*;
use crate::{
    AccountOperation, DeduplicationKey, DeliveryAckConfirmation, MailboxRef, MaildropLockAction,
    MaildropLockReply, MoveFencingToken, ShardAnswer, ShardCommand, ShardQuery, ShardReply,
    testing::*,
};

const FIRST: MoveFencingToken = MoveFencingToken { move_id: 1, takeover: 0 };
const DONE: Result<AccountMoveReply, CommandRefusal> = Ok(AccountMoveReply::Done);
const STALE: Result<AccountMoveReply, CommandRefusal> = Err(CommandRefusal::StaleAccountMove);

fn leave(round: u32, noted_from: u32) -> AccountMoveStep {
    AccountMoveStep::StartCopyRound { round, noted_from }
}

/// Copies all key-value pairs, or those of one copy round, with the bodies that the target lacks.
fn copy(from: &World, to: &mut World, by: MoveFencingToken, round: Option<u32>) -> usize {
    let (mut after, mut copied) = (None, 0);
    loop {
        let query = ShardQuery::MovedKeyValues { account: ACCOUNT, by, round, after: after.take() };
        let ShardAnswer::MovedKeyValues { mut pairs, next } = from.ask(&query) else {
            panic!("it does not leave");
        };
        let messages = pairs.iter_mut().filter_map(|pair| pair.message.as_mut());
        for message in messages {
            let ShardAnswer::BodiesMissing(missing) =
                to.ask(&ShardQuery::BodiesMissing(vec![message.hash]))
            else {
                panic!("not what is missing");
            };
            if let [missing] = missing[..] {
                let ShardAnswer::Bodies(mut bodies) = from.ask(&ShardQuery::Bodies(vec![missing]))
                else {
                    panic!("not bodies");
                };
                message.source = bodies.pop().map(BodySource::Inline);
            }
        }
        copied += pairs.len();
        for part in pairs.chunks(100) {
            assert_eq!(to.moving(by, AccountMoveStep::Install(part.to_vec())), DONE);
        }
        match next {
            Some(next) => after = Some(next),
            None => return copied,
        }
    }
}

fn fence(from: &mut World, by: MoveFencingToken) -> Vec<u8> {
    match from.moving(by, AccountMoveStep::Fence) {
        Ok(AccountMoveReply::Fenced { record }) => record,
        other => panic!("not fenced: {other:?}"),
    }
}

fn until_done(world: &mut World, by: MoveFencingToken, step: &AccountMoveStep) {
    let mut cursor = Vec::new();
    loop {
        match world.moving_from(by, step.clone(), cursor) {
            Ok(AccountMoveReply::More { cursor: then }) => cursor = then,
            other => return assert_eq!(other, DONE),
        }
    }
}

fn carry_out(from: &mut World, to: &mut World, by: MoveFencingToken) {
    until_done(to, by, &AccountMoveStep::Begin);
    assert_eq!(from.moving(by, leave(1, 1)), DONE);
    copy(from, to, by, None);
    let record = fence(from, by);
    copy(from, to, by, Some(1));
    assert_eq!(to.moving(by, AccountMoveStep::Complete { record }), DONE);
    assert_eq!(to.moving(by, AccountMoveStep::Open), DONE);
    until_done(from, by, &AccountMoveStep::Drop);
}

fn remove(uids: &str) -> AccountOperation {
    AccountOperation::Remove { mailbox: INBOX, uids: set(uids) }
}

/// Answers to every query that a client can make.
fn seen(world: &World) -> Vec<ShardAnswer> {
    let account = ACCOUNT;
    let mailbox = INBOX;
    let uids = set("1:99");
    [
        ShardQuery::Mailboxes { account },
        ShardQuery::Quota { account },
        ShardQuery::Index { account, mailbox, uids: uids.clone(), limit: 99 },
        ShardQuery::Details { account, mailbox, uids: uids.clone(), limit: 99 },
        ShardQuery::Signatures { account, mailbox, uids, limit: 99 },
        ShardQuery::Changes {
            account,
            mailbox,
            since: mailrook_types::ModSeq::ZERO,
            uids: None,
            after: None,
            limit: 99,
        },
    ]
    .iter()
    .map(|query| world.ask(query))
    .collect()
}

#[test]
fn what_changes_while_it_is_copied_comes_along() {
    let (mut from, mut to) = (World::new(), World::empty());
    from.append(6);
    let mailbox = from.create("a/b").unwrap();
    from.change(remove("2")).unwrap();
    until_done(&mut to, FIRST, &AccountMoveStep::Begin);
    assert_eq!(from.moving(FIRST, leave(1, 1)), DONE);
    copy(&from, &mut to, FIRST, None);
    from.flag("1:3", SystemFlags::SEEN);
    from.change(remove("4")).unwrap();
    let delivery = from.delivery(7);
    from.apply(&ShardCommand::Deliver(delivery));
    assert_eq!(from.moving(FIRST, leave(2, 1)), DONE);
    assert!(copy(&from, &mut to, FIRST, Some(1)) > 5);
    assert_eq!(from.moving(FIRST, leave(3, 2)), DONE);
    from.change(append(MailboxRef::Id(mailbox), 2)).unwrap();
    let before = seen(&from);
    let record = fence(&mut from, FIRST);
    for round in [2, 3] {
        copy(&from, &mut to, FIRST, Some(round));
    }
    assert_eq!(to.moving(FIRST, AccountMoveStep::Complete { record }), DONE);
    assert_eq!(to.moving(FIRST, AccountMoveStep::Open), DONE);
    assert_eq!(seen(&to), before);
    until_done(&mut from, FIRST, &AccountMoveStep::Drop);
    assert_eq!(seen(&from)[0], ShardAnswer::AccountNotHere);
    // The account is in use on its new shard.
    to.append(1);
    to.change(remove("1:9")).unwrap();
}

#[test]
fn a_maildrop_stays_locked_while_it_moves() {
    let (mut from, mut to) = (World::new(), World::empty());
    from.append(2);
    let (one, two) = (holder(1, 1), holder(2, 1));
    let (take, renew) = (
        MaildropLockAction::Take { lease_ms: 30_000 },
        MaildropLockAction::Renew { lease_ms: 30_000 },
    );
    from.maildrop(one, take).unwrap();
    // The lease expires, and its expiry queue entry is due, while the account is served nowhere.
    until_done(&mut to, FIRST, &AccountMoveStep::Begin);
    assert_eq!(from.moving(FIRST, leave(1, 1)), DONE);
    copy(&from, &mut to, FIRST, None);
    from.now += 20_000;
    assert_eq!(from.maildrop(one, renew), Ok(MaildropLockReply::Done));
    let record = fence(&mut from, FIRST);
    assert_eq!(from.maildrop(one, renew), Err(CommandRefusal::AccountNotHere));
    copy(&from, &mut to, FIRST, Some(1));
    assert_eq!(to.moving(FIRST, AccountMoveStep::Complete { record }), DONE);
    for (world, ms) in [(&mut from, 3_620_000), (&mut to, 3_640_000)] {
        world.now += ms;
        world.apply(&ShardCommand::Tick);
    }
    assert_eq!(to.moving(FIRST, AccountMoveStep::Open), DONE);
    assert_eq!(to.maildrop(two, take), Ok(MaildropLockReply::InUse));
    assert_eq!(to.maildrop(one, renew), Ok(MaildropLockReply::Done));
    let quit = AccountOperation::CloseMaildrop { holder: one, mailbox: INBOX, uids: set("1") };
    assert!(to.change(quit).is_ok());
    assert_eq!(to.maildrop(two, take), Ok(MaildropLockReply::Done));
    until_done(&mut from, FIRST, &AccountMoveStep::Drop);
}

#[test]
fn a_fenced_account_is_neither_read_nor_changed_nor_expires() {
    let (mut from, mut to) = (World::new(), World::empty());
    from.append(2);
    from.change(remove("1")).unwrap();
    let first = from.delivery(7);
    from.apply(&ShardCommand::Deliver(first.clone()));
    until_done(&mut to, FIRST, &AccountMoveStep::Begin);
    assert_eq!(from.moving(FIRST, leave(1, 1)), DONE);
    let record = fence(&mut from, FIRST);
    let kept = from.op();
    assert_eq!(from.change_as(kept, remove("2")), Err(CommandRefusal::AccountNotHere));
    assert!(seen(&from).iter().all(|answer| *answer == ShardAnswer::AccountNotHere));
    let confirmation = DeliveryAckConfirmation {
        account: ACCOUNT,
        mailbox: INBOX,
        uid: mailrook_types::Uid::new(3).unwrap(),
        key: DeduplicationKey([7; 32]),
    };
    let confirmed = from.apply(&ShardCommand::Confirm(vec![confirmation]));
    assert_eq!(confirmed, ShardReply::ConfirmationsNotHere(vec![confirmation]));
    // Repeated operations return their first replies.
    let again = from.apply(&ShardCommand::Deliver(first));
    assert!(matches!(again, ShardReply::Deliver(outcomes) if outcomes.len() == 1));
    // Long enough for cached replies and deduplication keys to expire.
    from.now += 8 * 86_400_000;
    to.now = from.now;
    for _ in 0..3 {
        from.apply(&ShardCommand::Tick);
        to.apply(&ShardCommand::Tick);
    }
    assert_eq!(fence(&mut from, FIRST), record);
    copy(&from, &mut to, FIRST, None);
    assert_eq!(to.moving(FIRST, AccountMoveStep::Complete { record }), DONE);
    assert_eq!(to.moving(FIRST, AccountMoveStep::Open), DONE);
    // Postponed entries are looked at again within a minute.
    to.now += 61_000;
    // The same operation is executed once, where the account is.
    assert!(to.change_as(kept, remove("2")).is_ok());
    assert_eq!(to.uids(INBOX), "3");
    for _ in 0..3 {
        to.apply(&ShardCommand::Tick);
    }
    // Expunged messages have been purged, and due entries have expired.
    let delivery = to.delivery(7);
    to.apply(&ShardCommand::Deliver(delivery));
    assert_eq!(to.uids(INBOX), "3:4");
}

#[test]
fn a_move_that_comes_to_nothing_leaves_nothing() {
    let (mut from, mut to) = (World::new(), World::empty());
    from.append(5);
    from.change(remove("2")).unwrap();
    let before = seen(&from);
    until_done(&mut to, FIRST, &AccountMoveStep::Begin);
    assert_eq!(from.moving(FIRST, leave(1, 1)), DONE);
    copy(&from, &mut to, FIRST, None);
    fence(&mut from, FIRST);
    until_done(&mut to, FIRST, &AccountMoveStep::Discard);
    until_done(&mut from, FIRST, &AccountMoveStep::Return);
    assert_eq!(seen(&from), before);
    from.append(1);
    // Delayed steps of that move are refused.
    for step in [leave(1, 1), leave(2, 1), AccountMoveStep::Fence, AccountMoveStep::Drop] {
        assert_eq!(from.moving(FIRST, step), STALE);
    }
    for step in
        [AccountMoveStep::Begin, AccountMoveStep::Install(Vec::new()), AccountMoveStep::Open]
    {
        assert_eq!(to.moving(FIRST, step), STALE);
    }
    // Only the move record is left, besides bodies without references, which expire later.
    to.now += 2 * 3_600_000;
    for _ in 0..3 {
        to.apply(&ShardCommand::Tick);
    }
    assert_eq!(to.pairs(), 2);
    // Later moves succeed, in both directions.
    for move_id in [2, 3] {
        let by = MoveFencingToken { move_id, takeover: 0 };
        carry_out(&mut from, &mut to, by);
        std::mem::swap(&mut from, &mut to);
    }
    assert_eq!(from.uids(INBOX), "1,3:6");
}

#[test]
fn a_move_comes_to_nothing_before_it_began() {
    let mut from = World::new();
    assert_eq!(from.moving(FIRST, AccountMoveStep::Return), DONE);
    assert_eq!(from.moving(FIRST, leave(1, 1)), STALE);
    assert_eq!(from.moving(FIRST, AccountMoveStep::Fence), STALE);
    from.append(1);
    let mut to = World::empty();
    assert_eq!(to.moving(FIRST, AccountMoveStep::Discard), DONE);
    assert_eq!(to.moving(FIRST, AccountMoveStep::Begin), STALE);
    // A client that finds the account missing there cannot create it.
    let create = AccountOperation::Account(crate::AccountAdminOperation::Create {
        mailboxes: Vec::new(),
        quota: crate::QuotaLimit::default(),
    });
    assert_eq!(to.change(create), Err(CommandRefusal::AccountNotHere));
}

#[test]
fn who_was_taken_over_from_does_nothing_more() {
    let (mut from, mut to) = (World::new(), World::empty());
    from.append(3);
    until_done(&mut to, FIRST, &AccountMoveStep::Begin);
    assert_eq!(from.moving(FIRST, leave(1, 1)), DONE);
    let second = MoveFencingToken { takeover: 1, ..FIRST };
    // The step was done before, and the new mover has taken over.
    assert_eq!(to.moving(second, AccountMoveStep::Begin), DONE);
    assert_eq!(from.moving(second, leave(1, 1)), DONE);
    for step in [leave(2, 1), AccountMoveStep::Fence, AccountMoveStep::Return] {
        assert_eq!(from.moving(FIRST, step), STALE);
    }
    for step in [AccountMoveStep::Install(Vec::new()), AccountMoveStep::Discard] {
        assert_eq!(to.moving(FIRST, step), STALE);
    }
    let page = ShardQuery::MovedKeyValues { account: ACCOUNT, by: FIRST, round: None, after: None };
    assert_eq!(from.ask(&page), ShardAnswer::AccountNotHere);
    copy(&from, &mut to, second, None);
    let record = fence(&mut from, second);
    assert_eq!(to.moving(second, AccountMoveStep::Complete { record }), DONE);
}

#[test]
fn a_copy_that_differs_is_not_opened() {
    let (mut from, mut to) = (World::new(), World::empty());
    from.append(3);
    until_done(&mut to, FIRST, &AccountMoveStep::Begin);
    assert_eq!(from.moving(FIRST, leave(1, 1)), DONE);
    copy(&from, &mut to, FIRST, None);
    from.flag("2", SystemFlags::SEEN);
    let record = fence(&mut from, FIRST);
    let complete = AccountMoveStep::Complete { record };
    assert_eq!(to.moving(FIRST, complete.clone()), Ok(AccountMoveReply::Mismatch));
    assert_eq!(to.moving(FIRST, AccountMoveStep::Open), STALE);
    copy(&from, &mut to, FIRST, Some(1));
    assert_eq!(to.moving(FIRST, complete), DONE);
}

#[test]
fn bodies_that_are_not_there_are_asked_for() {
    let (mut from, mut to) = (World::new(), World::empty());
    from.append(3);
    until_done(&mut to, FIRST, &AccountMoveStep::Begin);
    assert_eq!(from.moving(FIRST, leave(1, 1)), DONE);
    let page = ShardQuery::MovedKeyValues { account: ACCOUNT, by: FIRST, round: None, after: None };
    let ShardAnswer::MovedKeyValues { pairs, .. } = from.ask(&page) else {
        panic!("it does not leave");
    };
    let (before, hashes) = (to.pairs(), [0, 1, 2].map(|number| body(number).hash));
    let missing = AccountMoveReply::BodiesMissing(hashes.to_vec());
    assert_eq!(to.moving(FIRST, AccountMoveStep::Install(pairs)), Ok(missing));
    assert_eq!(to.pairs(), before);
}

#[test]
fn notes_of_an_earlier_move_go_little_by_little() {
    let (mut from, mut to) = (World::new(), World::empty());
    from.append(1);
    until_done(&mut to, FIRST, &AccountMoveStep::Begin);
    assert_eq!(from.moving(FIRST, leave(1, 1)), DONE);
    for _ in 0..60 {
        from.append(50);
    }
    let part = from.moving(FIRST, AccountMoveStep::Return);
    assert!(matches!(part, Ok(AccountMoveReply::More { .. })));
    let second = MoveFencingToken { move_id: 2, takeover: 0 };
    let part = from.moving(second, leave(1, 1));
    assert!(matches!(part, Ok(AccountMoveReply::More { .. })));
    until_done(&mut from, second, &leave(1, 1));
    // An account that does not exist here cannot be moved away.
    let mut empty = World::empty();
    let missing = empty.moving(FIRST, leave(1, 1));
    assert_eq!(missing, Err(CommandRefusal::NoSuchAccount));
}

#[test]
fn an_account_is_cleared_piece_by_piece() {
    let (mut from, mut to) = (World::new(), World::empty());
    for _ in 0..40 {
        from.append(50);
    }
    carry_out(&mut from, &mut to, FIRST);
    assert_eq!(seen(&from)[0], ShardAnswer::AccountNotHere);
    // The steps are repeated in parts by another mover. A wrong cursor does no harm.
    let second = MoveFencingToken { move_id: 2, takeover: 0 };
    until_done(&mut from, second, &AccountMoveStep::Begin);
    assert_eq!(to.moving(second, leave(1, 1)), DONE);
    copy(&to, &mut from, second, None);
    for cursor in [vec![255], vec![0; 300]] {
        let step = AccountMoveStep::Discard;
        let part = from.moving_from(second, step, cursor);
        assert!(matches!(part, Ok(AccountMoveReply::More { .. })), "{part:?}");
    }
    until_done(&mut from, second, &AccountMoveStep::Discard);
    assert_eq!(to.uids(INBOX), "1:2000");
}

#[test]
fn a_pair_that_is_longer_than_an_entry_is_uploaded() {
    let (mut from, mut to) = (World::new(), World::empty());
    from.append(2);
    until_done(&mut to, FIRST, &AccountMoveStep::Begin);
    assert_eq!(from.moving(FIRST, leave(1, 1)), DONE);
    let page = ShardQuery::MovedKeyValues { account: ACCOUNT, by: FIRST, round: None, after: None };
    let ShardAnswer::MovedKeyValues { mut pairs, .. } = from.ask(&page) else {
        panic!("it does not leave");
    };
    for (number, message) in (0..).zip(pairs.iter_mut().filter_map(|pair| pair.message.as_mut())) {
        message.source = Some(body(number).source);
    }
    let upload = UploadId(7);
    let bytes = MovedKeyValues(pairs).encode();
    let step = AccountMoveStep::InstallUploaded {
        upload,
        digests: vec![*blake3::hash(&bytes).as_bytes()],
    };
    let missing = Err(CommandRefusal::BodyMissing);
    assert_eq!(to.moving(FIRST, step.clone()), missing);
    let chunk = crate::BodyChunk { codec: crate::BodyChunkCodec::Raw, bytes };
    to.apply(&ShardCommand::Upload(crate::UploadChunkCommand {
        upload,
        index: 0,
        expires: mailrook_types::Timestamp(i64::MAX),
        chunk,
    }));
    assert_eq!(to.moving(FIRST, step.clone()), DONE);
    let record = fence(&mut from, FIRST);
    assert_eq!(to.moving(FIRST, AccountMoveStep::Complete { record }), DONE);
    // It can be repeated after the upload is gone.
    assert_eq!(to.moving(FIRST, step), DONE);
    let many =
        AccountMoveStep::InstallUploaded { upload, digests: vec![[0; 32]; MOVED_CHUNKS_MAX + 1] };
    let by = MoveFencingToken { move_id: 2, takeover: 0 };
    let mut third = World::empty();
    until_done(&mut third, by, &AccountMoveStep::Begin);
    assert!(matches!(third.moving(by, many), Err(CommandRefusal::Limit(_))));
}

#[test]
fn what_is_not_of_the_account_is_refused() {
    let (mut from, mut to) = (World::new(), World::empty());
    from.append(1);
    until_done(&mut to, FIRST, &AccountMoveStep::Begin);
    for key in [key::shard(), key::account(ACCOUNT), key::body(&body(1).hash)] {
        let pair = MovedKeyValue { key, value: Some(vec![1].into()), message: None };
        let refused = to.moving(FIRST, AccountMoveStep::Install(vec![pair]));
        assert!(matches!(refused, Err(CommandRefusal::Limit(_))));
    }
    assert_eq!(from.moving(FIRST, AccountMoveStep::Begin), STALE, "it is here");
}

/// The directory was restored from a replica that lacked the first move.
#[test]
fn a_move_finds_what_one_that_was_forgotten_has_left() {
    let second = MoveFencingToken { move_id: 2, takeover: 0 };
    let fenced = || {
        let (mut from, mut to) = (World::new(), World::empty());
        from.append(3);
        until_done(&mut to, FIRST, &AccountMoveStep::Begin);
        assert_eq!(from.moving(FIRST, leave(1, 1)), DONE);
        copy(&from, &mut to, FIRST, None);
        from.flag("2", SystemFlags::SEEN);
        let record = fence(&mut from, FIRST);
        copy(&from, &mut to, FIRST, Some(1));
        assert_eq!(to.moving(FIRST, AccountMoveStep::Complete { record }), DONE);
        (from, to)
    };
    // Interrupted while copying: the next move starts over.
    let (mut from, mut to) = (World::new(), World::empty());
    from.append(3);
    until_done(&mut to, FIRST, &AccountMoveStep::Begin);
    for round in [1, 2] {
        assert_eq!(from.moving(FIRST, leave(round, 1)), DONE);
        from.append(1);
    }
    carry_out(&mut from, &mut to, second);
    assert_eq!(to.uids(INBOX), "1:5");
    // Interrupted while fenced: the account is served by its old shard again once the target can no
    // longer open it.
    let (mut from, mut to) = fenced();
    assert_eq!(from.moving(second, leave(1, 1)), STALE);
    until_done(&mut to, second, &AccountMoveStep::Discard);
    assert_eq!(to.moving(FIRST, AccountMoveStep::Open), STALE);
    until_done(&mut from, second, &AccountMoveStep::Return);
    assert_eq!(from.moving(FIRST, AccountMoveStep::Drop), STALE);
    from.append(1);
    assert_eq!(from.uids(INBOX), "1:4");
    // Interrupted after the end: the account stays on its new shard, and its remains on the old one
    // are deleted.
    let (mut from, mut to) = fenced();
    assert_eq!(to.moving(FIRST, AccountMoveStep::Open), DONE);
    for step in [AccountMoveStep::Begin, AccountMoveStep::Discard] {
        assert_eq!(to.moving(second, step), STALE);
    }
    assert_eq!(to.moving(second, AccountMoveStep::Open), DONE);
    until_done(&mut from, second, &AccountMoveStep::Drop);
    assert_eq!(seen(&from)[0], ShardAnswer::AccountNotHere);
    assert_eq!(to.uids(INBOX), "1:3");
}

#[test]
fn uidls_and_the_migration_fence_move_with_the_account() {
    use crate::{
        AdoptionAnswer, AdoptionChange, AdoptionOperation, AdoptionQuery, StoredUidl, Uidl,
    };

    let (mut from, mut to) = (World::new(), World::empty());
    from.append(1);
    let uidls = vec![StoredUidl {
        uid: mailrook_types::Uid::MIN,
        order: 4,
        uidl: Uidl::parse(b"old").unwrap(),
    }];
    let claim = AdoptionChange::Claim { is_exclusive: true };
    for change in [claim, AdoptionChange::SetUidls(INBOX, uidls.clone())] {
        let token = Some(3);
        let operation = AccountOperation::Adopt(AdoptionOperation { token, change });
        from.change(operation).unwrap();
    }
    let ask = |world: &World, query| {
        let account = ACCOUNT;
        world.ask(&ShardQuery::Adoption { account, query })
    };
    let maildrop = ask(&from, AdoptionQuery::Maildrop);
    carry_out(&mut from, &mut to, FIRST);
    assert_eq!(ask(&to, AdoptionQuery::Maildrop), maildrop);
    let uidls = ShardAnswer::Adoption(AdoptionAnswer::Uidls(uidls));
    assert_eq!(ask(&to, AdoptionQuery::Uidls(INBOX, None)), uidls);
    assert_eq!(to.change(remove("1")), Err(CommandRefusal::AccountMigrating));
}

/// The target still has one of the messages in the legacy encoding.
#[test]
fn moved_messages_keep_their_parts_and_leave_none_behind() {
    use mailrook_kv::KvStore;

    let stored_bytes =
        |world: &World| crate::attachment_usage(&world.store.snapshot()).unwrap().stored_bytes;
    let read = |world: &World, number: u8| world.ask(&ShardQuery::Bodies(vec![body(number).hash]));
    let expire = |world: &mut World| {
        for _ in 0..3 {
            world.now += 3_700_000;
            world.apply(&ShardCommand::Tick);
        }
    };
    let (mut one, mut two) = (World::new(), World::empty());
    one.append(1);
    let legacy = read(&one, 0);
    carry_out(&mut one, &mut two, FIRST);
    two.change(remove("1")).unwrap();
    expire(&mut two);
    two.append_chunk(0, split_chunk(&["logo", "file"]));
    two.append_chunk(1, split_chunk(&["logo"]));
    assert_eq!(stored_bytes(&two), 8);
    let split = read(&two, 1);

    carry_out(&mut two, &mut one, MoveFencingToken { move_id: 2, ..FIRST });
    expire(&mut one);
    expire(&mut two);
    assert_eq!((read(&one, 0), read(&one, 1)), (legacy, split));
    assert_eq!((stored_bytes(&one), stored_bytes(&two)), (4, 0));
}
