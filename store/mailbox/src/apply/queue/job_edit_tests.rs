//! Tests of changes to chosen recipients. [`World`] checks the indexes and body references.

use mailrook_types::{ReversePath, Timestamp};

use super::testing::*;
use crate::{
    DeliveryJobId, DeliveryJobInfo, HoldOwner, HoldReason, JobEdit, JobEditOutcome, JobHold,
    JobSelection, QueueAnswer, QueueCommand, QueueQuery, QueueReply, QueuedMessageId,
    QueuedMessageOrigin, Redirection, testing::World,
};

const DAY_MS: i64 = 86_400_000;

fn hold(reason: HoldReason, since: i64) -> JobHold {
    JobHold { reason, owner: HoldOwner::Site, detail: String::new(), since: Timestamp(since) }
}

fn all_edits() -> [JobEdit; 7] {
    [
        JobEdit::Hold(hold(HoldReason::Administrator, 1)),
        JobEdit::Isolate(hold(HoldReason::Rule, 1)),
        JobEdit::Release,
        JobEdit::Retry,
        JobEdit::Delete,
        JobEdit::ExpireQuarantine(Timestamp(1)),
        JobEdit::Redirect(Redirection {
            reverse_path: ReversePath::Null,
            origin: QueuedMessageOrigin::Forward,
            jobs: jobs(&["c@two.test"]),
        }),
    ]
}

fn edit(world: &mut World, job: DeliveryJobId, to: Option<&str>, edit: JobEdit) -> JobEditOutcome {
    let recipients = to.map(|to| vec![recipient(to).address]);
    let (jobs, edit) = (vec![JobSelection { job, recipients }], Box::new(edit));
    match world.queue(QueueCommand::Edit { jobs, edit }) {
        Ok(QueueReply::Edited(outcomes)) => outcomes[0],
        other => panic!("not edited: {other:?}"),
    }
}

fn info(world: &World, id: DeliveryJobId) -> DeliveryJobInfo {
    let QueueAnswer::Message(Some(message)) = world.ask_queue(QueueQuery::Message(id.message))
    else {
        panic!("{id:?} is not queued");
    };
    message.jobs.into_iter().find(|job| job.id == id).unwrap()
}

#[test]
fn edit_leaves_other_recipients_alone_and_is_idempotent() {
    // For each of `all_edits`: moved, deleted, unchanged or in flight.
    for (state, outcomes) in [("waiting", "mm-md-m"), ("held", "mmm-ddm"), ("claimed", "ff--d-f")] {
        for (change, expected) in all_edits().into_iter().zip(outcomes.chars()) {
            let mut world = World::empty();
            world.enqueue(1, &["a@one.test", "b@one.test"]);
            let id = listed(&world)[0];
            if state == "held" {
                edit(&mut world, id, None, JobEdit::Hold(hold(HoldReason::Rule, 1)));
            } else if state == "claimed" {
                world.claim_one(A);
            }
            let mut rest = info(&world, id);
            let outcome = match edit(&mut world, id, Some("a@one.test"), change.clone()) {
                JobEditOutcome::Changed(to) => {
                    rest.recipients.remove(0);
                    if to == id { 'd' } else { 'm' }
                }
                JobEditOutcome::Unchanged => '-',
                JobEditOutcome::InFlight => 'f',
            };
            assert_eq!(outcome, expected, "{state} {change:?}");
            edit(&mut world, id, Some("a@one.test"), change);
            assert_eq!(info(&world, id), rest);
            assert_eq!(listed(&world).len(), 1 + usize::from(outcome == 'm'));
        }
    }
}

#[test]
fn time_on_hold_postpones_only_that_jobs_expiry() {
    let mut world = World::empty();
    world.enqueue(1, &["a@one.test", "b@two.test"]);
    let (ids, placed) = (listed(&world), hold(HoldReason::Rule, world.now));
    let expires = info(&world, ids[0]).expires;
    edit(&mut world, ids[0], None, JobEdit::Hold(placed));
    world.now += 9 * DAY_MS + DAY_MS / 2;
    edit(&mut world, ids[0], None, JobEdit::Release);
    let claimed = world.claim(request(A)).jobs;
    assert_eq!(claimed.len(), 2);
    for job in claimed {
        let days = (job.envelope.expires.0 - expires.0) / DAY_MS;
        assert_eq!(days, if job.id == ids[0] { 9 } else { 0 });
    }
}

#[test]
fn edits_keep_their_format() {
    let samples: [&[u8]; 7] = [
        b"\x00\x01\x00\x00\x02",
        b"\x01\x00\x00\x00\x02",
        b"\x02",
        b"\x03",
        b"\x04",
        b"\x05\x02",
        b"\x06\x00\x02\x00",
    ];
    let job = DeliveryJobId { message: QueuedMessageId(7), number: 1 };
    for (mut edit, sample) in all_edits().into_iter().zip(samples) {
        if let JobEdit::Redirect(redirection) = &mut edit {
            redirection.jobs.clear();
        }
        let (jobs, edit) = (vec![JobSelection { job, recipients: None }], Box::new(edit));
        let expected = [b"\x0c\x01\x07\x01\x00".as_slice(), sample].concat();
        assert_eq!(mailrook_kv::encode(&QueueCommand::Edit { jobs, edit }), expected);
    }
    let outcomes =
        vec![JobEditOutcome::Changed(job), JobEditOutcome::Unchanged, JobEditOutcome::InFlight];
    assert_eq!(mailrook_kv::encode(&QueueReply::Edited(outcomes)), b"\x09\x03\x00\x07\x01\x01\x02");
}
