//! Summary of the queue by sender.
//!
//! The shards keep no counters by sender, so this reads jobs, up to a fixed number and time.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use futures::future::join_all;
use mailrook_admin_api::{QueueSenders, SenderBacklog};
use mailrook_directory::subaddress::subaddress_owners;
use mailrook_sender::with_timeout;
use mailrook_store_api::{
    AccountDirectory, MailQueue,
    shard::{DeliveryJobId, DeliveryJobInfo, DeliveryJobState, limits::JOBS_LISTED_MAX},
};
use mailrook_types::{AccountId, Address, RecipientDelimiters, ShardId, Timestamp};
use tokio::time::Instant;

use super::queue_info::{age_of, millis, sender};

/// Maximum number of pages read from all shards together: 50,000 jobs.
const PAGES_MAX: usize = 100;

/// Time after which no further page of queued jobs is requested.
const READ_WITHIN: Duration = Duration::from_secs(5);

/// Number of senders in the summary: one screenful.
const SENDERS_MAX: usize = 20;

/// Maximum number of senders that are looked up as subaddresses.
const LOOKUPS_MAX: usize = 5_000;

/// Envelope sender without its subaddress, or else the authenticated account.
type Sender = (Option<Address>, Option<AccountId>);

#[derive(Default)]
struct Tally {
    /// Envelope sender to show.
    sender: Option<Address>,
    jobs: u64,
    recipients: u64,
    held: u64,
    oldest_age: Duration,
}

/// Counts the jobs of these shards by sender, and returns the senders with the most recipients.
/// With a `limit`, reads one page of each shard, and about that many jobs in all.
pub(super) async fn top_senders(
    queue: &dyn MailQueue,
    directory: &dyn AccountDirectory,
    shards: &[ShardId],
    limit: Option<u32>,
    now: Timestamp,
) -> QueueSenders {
    let mut tallies = BTreeMap::new();
    let mut cursors: Vec<(ShardId, Option<DeliveryJobId>)> =
        shards.iter().map(|shard| (*shard, None)).collect();
    let (mut pages_left, page_size) = match limit {
        None => (PAGES_MAX, JOBS_LISTED_MAX),
        Some(limit) => {
            let pages = shards.len().min(PAGES_MAX).min(limit as usize);
            let page_size = limit.div_ceil(pages.max(1) as u32);
            (pages, page_size.min(JOBS_LISTED_MAX))
        }
    };
    let deadline = Instant::now() + READ_WITHIN;
    // The shards take turns, so that a partial count is not that of one shard.
    while !cursors.is_empty() && pages_left > 0 && Instant::now() < deadline {
        cursors.truncate(pages_left);
        pages_left -= cursors.len();
        let mut reads = Vec::new();
        for (shard, after) in &cursors {
            let page = queue.list_jobs(*shard, *after, None, page_size);
            reads.push(with_timeout(page));
        }
        let pages = join_all(reads).await;
        for ((shard, _), page) in std::mem::take(&mut cursors).into_iter().zip(pages) {
            // `counted_jobs` shows that jobs are missing.
            let (jobs, next) = page.unwrap_or_default();
            add(&mut tallies, jobs, now);
            cursors.extend(next.map(|after| (shard, Some(after))));
        }
    }
    rank(directory, tallies).await
}

/// Counts these jobs by sender, and returns the senders with the most recipients.
pub(crate) async fn senders_of(
    directory: &dyn AccountDirectory,
    jobs: Vec<DeliveryJobInfo>,
) -> QueueSenders {
    let mut tallies = BTreeMap::new();
    add(&mut tallies, jobs, Timestamp::now());
    rank(directory, tallies).await
}

/// Adds subaddresses with another delimiter than `+` to their owners, if the directory responds.
async fn merge_subaddresses(
    directory: &dyn AccountDirectory,
    tallies: &mut BTreeMap<Sender, Tally>,
) {
    let senders = Vec::from_iter(tallies.keys().filter_map(|key| key.0.clone()).take(LOOKUPS_MAX));
    let owners = with_timeout(subaddress_owners(directory, senders)).await;
    for (address, owner) in owners.unwrap_or_default() {
        let part = tallies.remove(&(Some(address), None)).unwrap_or_default();
        let tally = tallies.entry((Some(owner.clone()), None)).or_default();
        tally.sender = if tally.jobs == 0 { part.sender } else { Some(owner) };
        tally.jobs += part.jobs;
        tally.recipients += part.recipients;
        tally.held += part.held;
        tally.oldest_age = tally.oldest_age.max(part.oldest_age);
    }
}

async fn rank(
    directory: &dyn AccountDirectory,
    mut tallies: BTreeMap<Sender, Tally>,
) -> QueueSenders {
    merge_subaddresses(directory, &mut tallies).await;
    let counted_jobs = tallies.values().map(|tally| tally.jobs).sum();
    let distinct = tallies.len() as u64;
    let mut tallies = Vec::from_iter(tallies);
    tallies.sort_by_key(|(_, tally)| Reverse(tally.recipients));
    tallies.truncate(SENDERS_MAX);
    let mut described = Vec::new();
    for ((_, account), tally) in tallies {
        described.push(backlog(directory, account, tally));
    }
    QueueSenders { top: join_all(described).await, distinct, counted_jobs }
}

fn add(tallies: &mut BTreeMap<Sender, Tally>, jobs: Vec<DeliveryJobInfo>, now: Timestamp) {
    for job in jobs {
        let age = age_of(&job, now);
        let address = sender(job.reverse_path).map(|address| address.to_lowercase());
        let account = (job.account).filter(|id| !mailrook_sender::is_program_account(*id));
        let base = address.clone().map(without_subaddress);
        let key = (base.clone().filter(|_| account.is_none()), account);
        let tally = tallies.entry(key).or_default();
        if tally.sender.is_none() {
            tally.sender = address;
        } else if address.is_some() && tally.sender != address {
            tally.sender = base;
        }
        tally.jobs += 1;
        tally.recipients += job.recipients.len() as u64;
        tally.held += u64::from(job.state == DeliveryJobState::Held);
        tally.oldest_age = tally.oldest_age.max(age);
    }
}

/// Removes the part of a sender that VERP varies for each recipient.
fn without_subaddress(address: Address) -> Address {
    RecipientDelimiters::default().users(&address).pop().unwrap_or(address)
}

async fn backlog(
    directory: &dyn AccountDirectory,
    account: Option<AccountId>,
    tally: Tally,
) -> SenderBacklog {
    let mut user = None;
    if let Some(id) = account {
        let record = with_timeout(directory.account_by_id(id)).await;
        let record = record.ok().flatten();
        user = Some(record.map_or(id.to_string(), |record| record.address.to_string()));
    }
    SenderBacklog {
        sender: tally.sender,
        user,
        jobs: tally.jobs,
        recipients: tally.recipients,
        held: tally.held,
        oldest_age_ms: millis(tally.oldest_age),
    }
}
