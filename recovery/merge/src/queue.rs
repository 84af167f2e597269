//! Merge of the queue: the mail that has entered it since the fork, and the mail that has left it.

use std::{
    collections::{BTreeMap, HashSet},
    iter::repeat,
};

use mailrook_admin_api::{AdminReply, PolicyState, RestoreReply, restore_calls};
use mailrook_store_api::meta::meta_query;
use mailrook_store_api::shard::{
    BodySource, DeduplicationKey, DeliveryJobInfo, EnqueueCommand, NewDeliveryJob, NewMessageBody,
    NewQueuedMessage, QueueCommand, QueuedMessageId, QueuedMessageInfo, ShardCommand,
};
use mailrook_types::{AccountId, Address, OperationId, ShardId, StoreClientId, Timestamp};

use crate::{MergeReport, fork::last_position, history::History};
use mailrook_restore::{
    account::AccountRestore,
    account_state::DirectoryState,
    admin_connection::AdminConnection,
    counterparts::Counterparts,
    error::RestoreError,
    live_directory::{LiveDirectory, site_subject},
    queue_replay::{PastQueue, queued_jobs},
};

/// Stands for an account that is gone, whose own ID may now be someone else's. No account has it.
const NO_ACCOUNT: AccountId = AccountId(u64::MAX);

/// Deletes the recipients that the history has cancelled, deleted or sent to since the fork.
pub(crate) fn repeat_deletions(
    server: &AdminConnection,
    (history, directory): (&History<'_>, &DirectoryState<'_>),
    live: &LiveDirectory,
    report: &mut MergeReport,
) -> Result<(), RestoreError> {
    let forks =
        history.forks.iter().filter(|(shard, fork)| **shard != ShardId::META && !fork.is_end);
    let results = forks.map(|(shard, fork)| {
        report.step(
            (
                &format!("dequeue-{}", shard.0),
                &format!("Deletions from the queue of shard {shard}"),
            ),
            None,
            |report| {
                let old = queued_jobs(fork.state, *shard)?;
                if old.is_empty() {
                    return Ok(());
                }
                let end = last_position(history.end, *shard)?;
                let is_local = |job: &DeliveryJobInfo| live.has_domain(&job.destination);
                let (left, end) =
                    (queued_jobs(history.end, *shard)?, Timestamp(end.position.time_ms));
                let mut copies = Vec::new();
                if fork.has_only_queue {
                    for (shard, _) in directory.read(meta_query::shards())? {
                        copies.extend(queued_jobs(history.end, shard)?);
                    }
                }
                for (job, recipients) in ended_jobs(&old, (&left, &copies), end, &is_local) {
                    let (message, received) = (job.id.message.0, job.received.0);
                    let call = restore_calls::dequeue(
                        site_subject(),
                        shard.0,
                        message,
                        received,
                        recipients,
                    );
                    report.dequeued += usize::from(report.dry_run || server.send(call)?);
                }
                Ok(())
            },
        )
    });
    Vec::from_iter(results).into_iter().collect()
}

/// Lists the recipients of `old` that are neither `left` at the time `end`, nor in `copies` under other
/// IDs. A local recipient stays unless its mail is scheduled, because the source may lack the delivery.
pub(crate) fn ended_jobs<'a>(
    old: &'a [DeliveryJobInfo],
    (left, copies): (&[DeliveryJobInfo], &[DeliveryJobInfo]),
    end: Timestamp,
    is_local: &dyn Fn(&DeliveryJobInfo) -> bool,
) -> Vec<(&'a DeliveryJobInfo, Vec<Address>)> {
    let addresses =
        |job: &DeliveryJobInfo| Vec::from_iter(job.recipients.iter().map(|to| to.address.clone()));
    let left = left.iter().flat_map(|job| repeat(job.id.message).zip(addresses(job)));
    let copies = copies.iter().flat_map(|job| repeat(job.received).zip(addresses(job)));
    let (left, copies): (HashSet<_>, HashSet<_>) = (left.collect(), copies.collect());
    let is_scheduled = |job: &DeliveryJobInfo| job.due > end && job.attempts == 0;
    let old = old.iter().filter(|job| job.received <= end && (is_scheduled(job) || !is_local(job)));
    let ended = old.map(|job| {
        let is_queued = |to: &Address| {
            left.contains(&(job.id.message, to.clone()))
                || copies.contains(&(job.received, to.clone()))
        };
        (job, Vec::from_iter(addresses(job).into_iter().filter(|to| !is_queued(to))))
    });
    ended.filter(|(_, recipients)| !recipients.is_empty()).collect()
}

/// Queues the new mail of all shards, on hold.
pub(crate) fn merge(
    restore: &AccountRestore<'_>,
    history: &History<'_>,
    report: &mut MergeReport,
) -> Result<(), RestoreError> {
    let counterparts = Counterparts::load(restore)?;
    for shard in history.end.shards().into_iter().filter(|shard| *shard != ShardId::META) {
        let fork = history.forks.get(&shard);
        if !fork.is_some_and(|fork| fork.is_end) {
            restore.observer.progress(&format!("shard {shard}: reading the queue"));
            let old = || fork.map_or(Ok(Vec::new()), |fork| queued_jobs(fork.state, shard));
            report.step(
                (&format!("queue-{}", shard.0), &format!("Queued mail of shard {shard}")),
                Some(shard),
                |report| {
                    PastQueue::with(history.end, shard, |queue| {
                        merge_shard(restore, &counterparts, (shard, queue), &old, report)
                    })
                },
            )?;
        }
    }
    Ok(())
}

/// Queues one shard's mail on hold, except for the jobs that it had at the fork, which `old` lists.
fn merge_shard(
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
fn enqueue(
    restore: &AccountRestore<'_>,
    message: NewQueuedMessage,
    key: DeduplicationKey,
) -> Result<bool, RestoreError> {
    // The server uses only the message and the key.
    let op = OperationId { client: StoreClientId(0), sequence: 0, number: 0, lowest_unanswered: 0 };
    let command = EnqueueCommand { op, message, key: Some(key), transmission_id: 0, claim: None };
    let command = ShardCommand::Queue(QueueCommand::Enqueue(Box::new(command)));
    let reply = restore.server.enqueue(command.encode())?;
    Ok(matches!(
        reply,
        AdminReply::Restored { restored: RestoreReply::Policy(PolicyState::Restored) }
    ))
}
