use mailrook_types::{Address, ReversePath, Timestamp};

use super::*;
use crate::{
    AccountAdminOperation, AccountOperation, Custody, DeduplicationKey, DeliveryAckConfirmation,
    DeliveryOutcome, MessageProvenance, NewDeliveryJob, QueueAnswer, QueueQuery, QueuedEnvelope,
    QueuedMessageOrigin, QueuedRecipient, QuotaLimit, SenderStatus, ShardAnswer, ShardCommand,
    ShardQuery, ShardReply, SieveMail, TrackingId, TransportRequirements,
    limits::{MAILBOXES_MAX, TRACKING_IDS_PER_BUCKET},
    testing::*,
};

const ID: TrackingId = TrackingId([1; 32]);

fn command(world: &mut World, key: u8, actions: &SieveActions) -> ShardCommand {
    ShardCommand::DeliverWithSieve {
        delivery: world.delivery(key),
        begun: Some(Timestamp(world.now + 1)),
        actions: vec![Some(actions.clone())],
        is_salvage: false,
    }
}

fn outcome(world: &mut World, command: &ShardCommand) -> DeliveryOutcome {
    match world.apply(command) {
        ShardReply::Deliver(mut outcomes) => outcomes.remove(0),
        other => panic!("unexpected reply: {other:?}"),
    }
}

fn deliver(world: &mut World, key: u8, actions: &SieveActions) -> DeliveryOutcome {
    let command = command(world, key, actions);
    outcome(world, &command)
}

fn refused(refusal: SieveDeliveryRefusal) -> DeliveryOutcome {
    DeliveryOutcome::Refused(CommandRefusal::SieveDelivery(refusal))
}

fn filing(mailbox: Option<&str>, create: bool) -> Filing {
    Filing {
        mailbox: mailbox.map(name),
        special_use: None,
        create,
        flags: Flags::default(),
        body: None,
    }
}

/// Actions that file two copies, redirect the message and record an ID.
fn everything() -> SieveActions {
    let address = Address::parse("x@remote.test").unwrap();
    let redirect = SieveMail {
        envelope: QueuedEnvelope {
            reverse_path: ReversePath::Null,
            prefix: Vec::new(),
            envid: None,
            return_full: None,
            requirements: TransportRequirements::default(),
            account: None,
            origin: QueuedMessageOrigin::Forward,
            log_id: "1".to_owned(),
            received: Timestamp(0),
            expires: Timestamp(i64::MAX / 8),
            custody: Custody::default(),
        },
        jobs: vec![NewDeliveryJob {
            destination: address.domain.clone(),
            recipients: vec![QueuedRecipient {
                address,
                original_recipient: None,
                notify: None,
                last_diagnostic: None,
                target: None,
            }],
            due: None,
            hold: None,
        }],
        body: None,
    };
    SieveActions {
        filings: vec![filing(Some("a/b"), true), filing(None, false)],
        outgoing: vec![redirect],
        tracked: vec![(ID, 60)],
        ..SieveActions::new(0)
    }
}

fn queued(world: &World) -> u64 {
    match world.ask(&ShardQuery::Queue(QueueQuery::Summary)) {
        ShardAnswer::Queue(QueueAnswer::Summary(summary)) => summary.messages,
        other => panic!("unexpected answer: {other:?}"),
    }
}

fn assuming(id: TrackingId, is_recorded: bool) -> SieveActions {
    SieveActions { assumptions: vec![(id, is_recorded)], ..SieveActions::new(0) }
}

#[test]
fn retry_repeats_no_action_until_the_confirmation() {
    let mut world = World::new();
    let DeliveryOutcome::Delivered(first) = deliver(&mut world, 7, &everything()) else {
        panic!("not delivered");
    };
    let rejection = SieveActions { rejection: Some("no".to_owned()), ..SieveActions::new(9) };
    for retry in [everything(), rejection, assuming(ID, false)] {
        let outcome = deliver(&mut world, 7, &retry);
        assert_eq!(outcome, DeliveryOutcome::Duplicate(first));
    }
    let plain = ShardCommand::Deliver(world.delivery(7));
    assert_eq!(outcome(&mut world, &plain), DeliveryOutcome::Duplicate(first));
    assert_eq!((world.uids(INBOX), queued(&world)), ("1".to_owned(), 1));
    assert_eq!(world.names(), ["INBOX", "a", "a/b"]);

    world.apply(&ShardCommand::Confirm(vec![DeliveryAckConfirmation {
        account: ACCOUNT,
        mailbox: first.mailbox,
        uid: first.uid,
        key: DeduplicationKey([7; 32]),
    }]));
    deliver(&mut world, 7, &everything());
    assert_eq!((world.uids(INBOX), queued(&world)), ("1:2".to_owned(), 2));
}

#[test]
fn refused_delivery_sends_and_records_nothing() {
    let mut world = World::new();
    let quota =
        AccountAdminOperation::SetQuota(QuotaLimit { storage_bytes: None, messages: Some(1) });
    world.change(AccountOperation::Account(quota)).unwrap();
    assert_eq!(
        deliver(&mut world, 7, &everything()),
        DeliveryOutcome::Refused(CommandRefusal::OverQuota)
    );
    let missing = SieveActions { filings: vec![filing(Some("gone"), false)], ..everything() };
    assert_eq!(
        deliver(&mut world, 7, &missing),
        refused(SieveDeliveryRefusal::MissingMailboxes(vec![name("gone")]))
    );
    assert_eq!(
        deliver(&mut world, 7, &SieveActions::new(1)),
        refused(SieveDeliveryRefusal::StaleState)
    );
    assert_eq!(
        deliver(&mut world, 7, &assuming(ID, true)),
        refused(SieveDeliveryRefusal::WrongAssumptions(vec![ID]))
    );
    assert_eq!((world.names().len(), queued(&world)), (1, 0));
}

#[test]
fn tracking_ids_expire_and_are_bounded() {
    let mut world = World::new();
    let id = |number: u8| {
        let mut id = [number; 32];
        id[0] = 0;
        TrackingId(id)
    };
    let numbers = 0..=TRACKING_IDS_PER_BUCKET as u8;
    let actions = SieveActions {
        tracked: numbers.map(|n| (id(n), 60 + u32::from(n))).collect(),
        ..SieveActions::new(0)
    };
    deliver(&mut world, 1, &actions);
    let holds = |outcome| matches!(outcome, DeliveryOutcome::Delivered(_));
    assert!(holds(deliver(&mut world, 2, &assuming(id(0), false))));
    assert!(holds(deliver(&mut world, 3, &assuming(id(1), true))));
    world.now += 200_000;
    let pairs = world.pairs();
    assert!(holds(deliver(&mut world, 4, &assuming(id(1), false))));
    assert!(world.pairs() < pairs, "expired IDs are deleted");
}

#[test]
fn salvage_keeps_the_message_and_sends_nothing() {
    let mut world = World::new();
    let actions = SieveActions {
        state: 5,
        assumptions: vec![(ID, true)],
        filings: vec![filing(Some("gone"), false)],
        ..everything()
    };
    let command = command(&mut world, 7, &actions).into_salvage();
    world.apply(&command);
    assert_eq!((world.uids(INBOX), queued(&world)), ("1".to_owned(), 0));
}

#[test]
fn salvage_of_a_refused_discard_does_not_hide_the_next_attempt() {
    let mut world = World::new();
    let corrected = SieveActions { filings: vec![filing(None, false)], ..assuming(ID, false) };
    for actions in [assuming(ID, true), corrected] {
        let command = command(&mut world, 7, &actions).into_salvage();
        world.apply(&command);
    }
    assert_eq!(world.uids(INBOX), "1");
}

/// The actions are stored in the log, so their encoding is fixed.
#[test]
fn encoding_is_stable() {
    let actions: SieveActions = SieveActions {
        filings: vec![filing(Some("a"), true)],
        notice: Some(4),
        ..SieveActions::new(3)
    };
    let stored = [3, 0, 0, 0, 1, 1, 1, b'a', 0, 1, 0, 0, 0, 1, 4, 0, 0];
    assert_eq!(postcard::from_bytes(&stored), Ok(actions));
}

/// Origins are stored in the queue, commands in the log, and refusals in the reply cache.
#[test]
fn sieve_variants_keep_their_encoding() {
    use mailrook_kv::encode;

    let provenance = MessageProvenance {
        sender: SenderStatus::Submitted,
        is_author_verified: true,
        is_forwarding_refused: false,
        is_junk: true,
        spam_percent: Some(9),
    };
    let origins = [
        QueuedMessageOrigin::Deferred(DeduplicationKey([8; 32]), MessageProvenance::default()),
        QueuedMessageOrigin::LocalRedirect(provenance),
        QueuedMessageOrigin::Automatic,
    ];
    let stored = [&[5][..], &[8; 32], &[0; 5], &[6, 3, 1, 0, 1, 1, 9], &[7]];
    assert_eq!(encode(&origins), stored.concat());
    assert_eq!(encode(&[SenderStatus::Forged, SenderStatus::Verified]), [1, 2]);

    let refusals = [
        SieveDeliveryRefusal::StaleState,
        SieveDeliveryRefusal::WrongAssumptions(Vec::new()),
        SieveDeliveryRefusal::MissingMailboxes(Vec::new()),
        SieveDeliveryRefusal::Rejected("n".to_owned()),
    ];
    assert_eq!(encode(&refusals), [0, 1, 0, 2, 0, 3, 1, b'n']);

    let delivery = World::new().delivery(7);
    let stored = [&[14][..], &encode(&delivery), &[1, 4, 1, 0, 1]].concat();
    let command = ShardCommand::DeliverWithSieve {
        delivery,
        begun: Some(Timestamp(2)),
        actions: vec![None],
        is_salvage: true,
    };
    assert_eq!(encode(&command), stored);

    let mail = everything().outgoing.remove(0);
    let stored = [encode(&mail.envelope), encode(&mail.jobs), vec![0]];
    assert_eq!(encode(&mail), stored.concat());
}

#[test]
fn all_mailboxes_that_cannot_be_created_are_named_at_once() {
    let mut world = World::empty();
    let new = |number| NewMailbox {
        name: name(&format!("m{number}")),
        special_use: None,
        subscribed: false,
    };
    let create = AccountAdminOperation::Create {
        mailboxes: (1..MAILBOXES_MAX).map(new).collect(),
        quota: QuotaLimit { storage_bytes: None, messages: None },
    };
    world.change(AccountOperation::Account(create)).unwrap();
    let actions = SieveActions {
        filings: ["a", "m1", "b"].map(|to| filing(Some(to), true)).into(),
        ..SieveActions::new(0)
    };
    let missing = SieveDeliveryRefusal::MissingMailboxes(vec![name("a"), name("b")]);
    assert_eq!(deliver(&mut world, 1, &actions), refused(missing));
}
