//! Decisions for the results of local copies, without a store.

use mailrook_store_api::shard::DeliveredMessageLocation;
use mailrook_types::{MailboxId, Uid};

use super::*;
use crate::policy::recipient::{RecipientRoute, RemoteDelivery};

const USER: DeliveryConditions<'_> = DeliveryConditions {
    id: "x",
    service: SmtpServiceKind::Submission,
    has_queue: true,
    is_mail_program: true,
    has_held_copies: false,
    named: usize::MAX,
};

const OTHER_SYSTEM: DeliveryConditions<'_> =
    DeliveryConditions { service: SmtpServiceKind::Mx, is_mail_program: false, ..USER };

const LOCAL_SYSTEM: DeliveryConditions<'_> =
    DeliveryConditions { service: SmtpServiceKind::Lmtp, ..OTHER_SYSTEM };

fn delivered() -> Result<DeliveryOutcome, StoreError> {
    Ok(DeliveryOutcome::Delivered(DeliveredMessageLocation {
        mailbox: MailboxId(1),
        uid: Uid::MIN,
    }))
}

fn full() -> Result<DeliveryOutcome, StoreError> {
    Ok(DeliveryOutcome::Refused(CommandRefusal::OverQuota))
}

fn unreachable() -> Result<DeliveryOutcome, StoreError> {
    Err(StoreError::Unavailable("no leader".to_owned()))
}

/// Decision for recipients with these copies each, and with or without an address on another system. It is described by
/// the codes of the replies, and by the recipients for the queue with their deferred copies.
fn decide(
    conditions: DeliveryConditions<'_>,
    rcpts: &[(&[usize], bool)],
    outcomes: &CopyOutcomes,
) -> (Vec<u16>, Vec<(usize, Vec<usize>)>) {
    let address = |at: usize| Address::parse(&format!("r{at}@example.test")).unwrap();
    let accepted = rcpts.iter().enumerate().map(|(at, (_, is_remote))| {
        let remote = match is_remote {
            true => RemoteDelivery::Forwarded(vec![address(at)]),
            false => RemoteDelivery::NoRemote,
        };
        AcceptedRecipient {
            resolved: RecipientRoute {
                address: address(at),
                targets: Vec::new(),
                remote,
                external: Vec::new(),
                is_unverified: false,
            },
            notify: None,
            original: None,
        }
    });
    let plan = DeliveryPlan {
        recipients: Vec::new(),
        copies_of_rcpt: rcpts.iter().map(|(copies, _)| copies.to_vec()).collect(),
    };
    let accepted: Vec<AcceptedRecipient> = accepted.collect();
    let decision = DeliveryDecision::new(conditions, &accepted, &plan, outcomes);
    let codes = decision.replies.iter().map(|reply| reply.code.number());
    let queued = decision.queued.into_iter();
    (codes.collect(), queued.map(|part| (part.rcpt, part.deferred_copies)).collect())
}

#[test]
fn everybody_served_leaves_nothing_to_the_queue() {
    for conditions in [USER, OTHER_SYSTEM, LOCAL_SYSTEM] {
        let decision = decide(conditions, &[(&[0], false), (&[0], false)], &vec![delivered()]);
        assert_eq!(decision, (vec![250, 250], vec![]));
    }
}

#[test]
fn copy_for_a_fenced_account_is_queued() {
    let fenced = Ok(DeliveryOutcome::Refused(CommandRefusal::AccountMigrating));
    for conditions in [USER, OTHER_SYSTEM, LOCAL_SYSTEM] {
        let decision = decide(conditions, &[(&[0], false)], &vec![fenced.clone()]);
        assert_eq!(decision, (vec![250], vec![(0, vec![0])]));
    }
}

#[test]
fn an_unreachable_shard_defers_its_copies_where_one_reply_is_for_all() {
    let rcpts: &[(&[usize], bool)] = &[(&[0], false), (&[1], false)];
    let outcomes = vec![delivered(), unreachable()];
    let queued = vec![(1, vec![1])];
    assert_eq!(decide(USER, rcpts, &outcomes), (vec![250, 250], queued.clone()));
    assert_eq!(decide(OTHER_SYSTEM, rcpts, &outcomes), (vec![250, 250], queued));
    assert_eq!(decide(LOCAL_SYSTEM, rcpts, &outcomes), (vec![250, 451], vec![]));
}

#[test]
fn another_system_keeps_a_message_that_nobody_has() {
    let (rcpts, outcomes): (&[(&[usize], bool)], _) = (&[(&[0], false)], vec![unreachable()]);
    assert_eq!(decide(OTHER_SYSTEM, rcpts, &outcomes), (vec![451], vec![]));
    // A mail program has no queue.
    assert_eq!(decide(USER, rcpts, &outcomes), (vec![250], vec![(0, vec![0])]));
    let without_queue = DeliveryConditions { has_queue: false, ..USER };
    assert_eq!(decide(without_queue, rcpts, &outcomes), (vec![451], vec![]));
}

#[test]
fn a_full_mailbox_waits_only_if_others_get_the_message() {
    let both: &[(&[usize], bool)] = &[(&[0], false), (&[1], false)];
    let outcomes = vec![full(), delivered()];
    assert_eq!(decide(OTHER_SYSTEM, both, &outcomes), (vec![250, 250], vec![(0, vec![0])]));
    assert_eq!(decide(LOCAL_SYSTEM, both, &outcomes), (vec![452, 250], vec![]));
    assert_eq!(decide(USER, &[(&[0], false)], &vec![full()]), (vec![452], vec![]));
}

#[test]
fn addresses_on_other_systems_are_always_queued() {
    let rcpts: &[(&[usize], bool)] = &[(&[], true), (&[0], true), (&[0], false)];
    let decision = decide(LOCAL_SYSTEM, rcpts, &vec![delivered()]);
    assert_eq!(decision, (vec![250, 250, 250], vec![(0, vec![]), (1, vec![])]));
}

#[test]
fn a_queue_that_fails_defers_the_message() {
    for (conditions, codes) in [(OTHER_SYSTEM, [451_u16, 451]), (LOCAL_SYSTEM, [250, 451])] {
        let mut decision = DeliveryDecision {
            replies: vec![stored_reply("x"), stored_reply("x")],
            queued: vec![QueuedPart { rcpt: 1, deferred_copies: Vec::new() }],
            is_fully_delivered: vec![true, false],
        };
        decision.refuse_queued(conditions, &reply_to_error(&StoreError::Unavailable("".into())));
        let replies = decision.replies.iter();
        assert!(replies.map(|reply| reply.code.number()).eq(codes));
        assert!(decision.queued.is_empty());
    }
}

#[test]
fn submitted_mail_for_a_full_disk_is_queued_if_others_have_it() {
    let no_room = || Err(StoreError::Full("no room".to_owned()));
    let both: &[(&[usize], bool)] = &[(&[0], false), (&[1], false)];
    let partial = vec![delivered(), no_room()];
    assert_eq!(decide(USER, both, &partial), (vec![250, 250], vec![(1, vec![1])]));
    let deferred = (vec![452, 452], vec![]);
    assert_eq!(decide(OTHER_SYSTEM, both, &partial), deferred);
    assert_eq!(decide(USER, both, &vec![no_room(), no_room()]), deferred);
}
