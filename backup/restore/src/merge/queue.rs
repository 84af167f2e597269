//! Merge of the mail that was queued after the fork, and still waited at the end.

use std::collections::{BTreeMap, HashSet};

use mailrook_admin_api::{AdminReply, PolicyState, RestoreBatch, RestoreReply};
use mailrook_store_api::shard::{
    BodySource, DeduplicationKey, DeliveryJobInfo, EnqueueCommand, NewDeliveryJob, NewMessageBody,
    NewQueuedMessage, QueueCommand, QueuedMessageId, QueuedMessageInfo, ShardCommand,
};
use mailrook_types::{AccountId, OperationId, ShardId, StoreClientId};

use super::{fork::Fork, queued_jobs, report::MergeReport};
use crate::{
    account::AccountRestore, counterparts::Counterparts, error::RestoreError,
    live_directory::site_subject, queue_replay::PastQueue,
};

/// Stands for an account that is gone, whose own ID may now be someone else's. No account has it.
pub(super) const NO_ACCOUNT: AccountId = AccountId(u64::MAX);

/// Queues the new mail of all shards, on hold.
pub(super) fn merge(
    restore: &AccountRestore<'_>,
    forks: &BTreeMap<ShardId, Fork>,
    report: &mut MergeReport,
) -> Result<(), RestoreError> {
    let counterparts = Counterparts::load(restore)?;
    for (shard, fork) in forks.iter().filter(|(_, fork)| !matches!(fork, Fork::Absent)) {
        restore.observer.progress(&format!("shard {shard}: reading the queue"));
        let merged = PastQueue::with(restore.backup()?, *shard, |queue| {
            let old = || match fork {
                Fork::At(point) => queued_jobs(&point.source, *shard),
                Fork::Absent | Fork::Unknown => Ok(Vec::new()),
            };
            merge_shard(restore, &counterparts, (*shard, queue), &old, report)
        });
        report.unless_lost(&format!("Queued mail of shard {shard}"), merged)?;
    }
    Ok(())
}

/// Queues one shard's mail on hold, except for the jobs that it had at the fork, which `old` lists.
pub(super) fn merge_shard(
    restore: &AccountRestore<'_>,
    counterparts: &Counterparts<'_>,
    (shard, queue): (ShardId, &PastQueue<'_>),
    old: &dyn Fn() -> Result<Vec<DeliveryJobInfo>, RestoreError>,
    report: &mut MergeReport,
) -> Result<(), RestoreError> {
    let jobs = queue.jobs()?;
    let old = if jobs.is_empty() { Vec::new() } else { old()? };
    for (id, jobs) in new_jobs(jobs, &old) {
        let item = format!("Queued mail from {} to {}", jobs[0].reverse_path, jobs[0].destination);
        let sent = build(queue, id, jobs).and_then(|mut message| {
            let key = deduplication_key(shard, id, &message);
            translate(&mut message, restore, counterparts)?;
            Ok(restore.dry_run || enqueue(restore, message, key)?)
        });
        let is_queued = report.unless_lost(&item, sent)? == Some(true);
        report.queued += usize::from(is_queued);
    }
    queue.gap.as_ref().map_or(Ok(()), |gap| Err(RestoreError::Damaged(gap.cause.clone())))
}

/// Groups the jobs that are not `old` by message.
fn new_jobs(
    jobs: Vec<DeliveryJobInfo>,
    old: &[DeliveryJobInfo],
) -> BTreeMap<QueuedMessageId, Vec<DeliveryJobInfo>> {
    let old: HashSet<_> = old.iter().map(|job| (job.id, job.received)).collect();
    let mut new = BTreeMap::<_, Vec<_>>::new();
    for job in jobs.into_iter().filter(|job| !old.contains(&(job.id, job.received))) {
        new.entry(job.id.message).or_default().push(job);
    }
    new
}

fn build(
    queue: &PastQueue<'_>,
    id: QueuedMessageId,
    jobs: Vec<DeliveryJobInfo>,
) -> Result<NewQueuedMessage, RestoreError> {
    let (QueuedMessageInfo { envelope, hash, size, .. }, chunks) = queue.message(id)?;
    // The server derives the empty fields from the body.
    let (source, detail, signature) = (BodySource::Inline(chunks), Vec::new(), Vec::new());
    let body = NewMessageBody { hash, size, crlf_growth: 0, source, detail, signature };
    let job = |DeliveryJobInfo { destination, recipients, due, hold, .. }| NewDeliveryJob {
        destination,
        recipients,
        due: Some(due),
        hold,
    };
    Ok(NewQueuedMessage { envelope, body, jobs: jobs.into_iter().map(job).collect() })
}

/// Key that is the same in each run, so that the server queues the message once.
fn deduplication_key(
    shard: ShardId,
    id: QueuedMessageId,
    of: &NewQueuedMessage,
) -> DeduplicationKey {
    let name = format!("{} {} {} {}", shard.0, id.0, of.envelope.received.0, of.envelope.log_id);
    DeduplicationKey(blake3::derive_key("mailrook merged message 1", name.as_bytes()))
}

/// Replaces the account IDs of the abandoned history with those of the running cluster.
fn translate(
    message: &mut NewQueuedMessage,
    restore: &AccountRestore<'_>,
    counterparts: &Counterparts<'_>,
) -> Result<(), RestoreError> {
    let (envelope, jobs) = (&mut message.envelope, &mut message.jobs);
    let custody = &mut envelope.custody;
    let senders = [&mut envelope.account, &mut custody.sender_account, &mut custody.generated_by];
    let forwarder = custody.forwarded_by.as_mut().map(|owner| &mut owner.account);
    let recipients = jobs.iter_mut().flat_map(|job| &mut job.recipients);
    let targets = recipients.filter_map(|to| Some(&mut to.target.as_mut()?.account));
    for id in senders.into_iter().flatten().chain(forwarder).chain(targets) {
        let live = counterparts.account(*id)?.and_then(|address| restore.live.account(&address));
        *id = live.and_then(|live| AccountId::parse(&live.id)).unwrap_or(NO_ACCOUNT);
    }
    Ok(())
}

/// Returns false if the server has had the message already.
pub(super) fn enqueue(
    restore: &AccountRestore<'_>,
    message: NewQueuedMessage,
    key: DeduplicationKey,
) -> Result<bool, RestoreError> {
    // The server uses only the message and the key.
    let op = OperationId { client: StoreClientId(0), sequence: 0, number: 0, lowest_unanswered: 0 };
    let command = EnqueueCommand { op, message, key: Some(key), transmission_id: 0, claim: None };
    let command = ShardCommand::Queue(QueueCommand::Enqueue(Box::new(command)));
    let (user, mailbox) = (site_subject(), "queue".to_owned());
    let head = RestoreBatch { user, mailbox, uids: Vec::new(), repair: false, queue: true };
    let reply = restore.server.send_messages(head.request_body(&command.encode()))?;
    Ok(matches!(
        reply,
        AdminReply::Restored { restored: RestoreReply::Policy(PolicyState::Restored) }
    ))
}
