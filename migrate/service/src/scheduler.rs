//! Schedules the migration jobs, on the node that holds the lease.
//!
//! The schedule is only in memory. A new holder starts with every migration due.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use mailrook_admin_api::MigrationState;
use mailrook_pacing::Backoff;
use mailrook_store_api::StoreError;
use mailrook_types::{AccountId, Timestamp};
use parking_lot::Mutex;
use tokio::{
    task::{AbortHandle, Id, JoinError, JoinSet},
    time::{Instant, sleep},
};
use tracing::{debug, warn};

use crate::{
    MigrationService,
    job::{self, JobError, JobOutcome},
    lease::Tally,
    record::{Migration, Phase, Request},
    service::SETTING_CHANGES,
    sharing::GroupCheck,
};

/// Interval between passes over an account, and so the longest delay of mail that reaches the back
/// end after the cutover.
pub(crate) const FOLLOW_INTERVAL: Duration = Duration::from_secs(300);

/// First delay after an error, and after a cutover, when deliveries may still be in flight.
const DELAY_MIN: Duration = Duration::from_secs(1);

/// Delay after consecutive failed jobs.
const RETRY: Backoff = Backoff::new(DELAY_MIN, FOLLOW_INTERVAL);

/// Interval at which [`SETTING_CHANGES`] is read, from the local directory cache.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Interval at which the table is rescanned unconditionally, because a command may have crashed
/// before announcing its change.
const RESCAN_INTERVAL: Duration = Duration::from_secs(60);

/// Kind of work. Each has its own job slots, so that initial copies, which may take days, delay
/// neither a cutover nor the fetching of late mail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lane {
    Change,
    FirstCopy,
    Follow,
}

impl Lane {
    const ALL: [Lane; 3] = [Lane::Change, Lane::FirstCopy, Lane::Follow];

    fn of(record: &Migration) -> Lane {
        match record.phase {
            _ if record.is_changing() => Lane::Change,
            Phase::Copying => Lane::FirstCopy,
            _ => Lane::Follow,
        }
    }

    /// Number of concurrent jobs. Each holds a connection and a few batches of messages.
    fn slots(self) -> usize {
        match self {
            Lane::Change | Lane::FirstCopy => 8,
            Lane::Follow => 4,
        }
    }
}

struct Entry {
    record: Migration,
    due: Instant,
    /// Consecutive failed jobs.
    failures: u32,
    /// Error that the last job could not store in the record.
    error: Option<String>,
    /// Fencing token of this process's last job.
    token: Option<u64>,
    group: GroupCheck,
}

impl Entry {
    /// True if a cutover is pending, and the account's group waits for its verification.
    fn is_unverified(&self) -> bool {
        self.group == GroupCheck::Due
            && matches!(self.record.request, Some(Request::Cutover { force: false, .. }))
    }
}

struct Running {
    account: AccountId,
    lane: Lane,
    request_number: u64,
    task: AbortHandle,
}

/// Schedule of all migrations that have not ended. Dropping it aborts their jobs.
pub(crate) struct Scheduler {
    service: Arc<MigrationService>,
    tally: Arc<Mutex<Tally>>,
    entries: BTreeMap<AccountId, Entry>,
    /// Problems of the ended migrations whose forced rollback has left items.
    leftovers: BTreeMap<AccountId, String>,
    jobs: JoinSet<Result<JobOutcome, JobError>>,
    running: HashMap<Id, Running>,
    /// Value of [`SETTING_CHANGES`] before the last scan, and the time of that scan.
    scanned: Option<(Vec<u8>, Instant)>,
}

impl Scheduler {
    pub fn new(service: Arc<MigrationService>, tally: Arc<Mutex<Tally>>) -> Scheduler {
        Scheduler {
            service,
            tally,
            entries: BTreeMap::new(),
            leftovers: BTreeMap::new(),
            jobs: JoinSet::new(),
            running: HashMap::new(),
            scanned: None,
        }
    }

    /// Runs jobs until all migrations have ended. Returns the value of [`SETTING_CHANGES`] for which
    /// that is true.
    pub async fn run(mut self) -> Vec<u8> {
        loop {
            if let Err(error) = self.refresh().await {
                debug!(%error, "cannot read the migrations");
            }
            if let Err(error) = self.check_groups().await {
                debug!(%error, "cannot check the accounts that share folders");
            }
            if let Some((changes, _)) = &self.scanned {
                *self.tally.lock() = self.count();
                if self.entries.is_empty() {
                    return changes.clone();
                }
            }
            Lane::ALL.into_iter().for_each(|lane| self.fill(lane));
            tokio::select! {
                Some(ended) = self.jobs.join_next_with_id() => self.reschedule(ended),
                () = self.service.changed.notified() => {}
                () = sleep(POLL_INTERVAL) => {}
            }
        }
    }

    async fn refresh(&mut self) -> Result<(), StoreError> {
        let changes = self.service.directory.setting(SETTING_CHANGES).await?;
        let changes = changes.unwrap_or_default();
        if (self.scanned.as_ref())
            .is_some_and(|(seen, at)| *seen == changes && at.elapsed() < RESCAN_INTERVAL)
        {
            return Ok(());
        }
        self.service.rate_limit.set_rate(self.service.rate().await?);
        let (records, now) = (self.service.table.all().await?, Instant::now());
        self.leftovers = find_leftovers(&self.service, &records).await?;
        let linked = self.service.linked_accounts().await?;
        let mut before = std::mem::take(&mut self.entries);
        for record in records.into_iter().filter(|record| !record.has_ended()) {
            let entry = match before.remove(&record.account) {
                Some(known) if known.record.request_number == record.request_number => {
                    Entry { record, ..known }
                }
                _ => Entry {
                    group: match linked.contains(&record.account) {
                        true => GroupCheck::Due,
                        false => GroupCheck::Passed,
                    },
                    record,
                    due: now,
                    failures: 0,
                    error: None,
                    token: None,
                },
            };
            self.entries.insert(entry.record.account, entry);
        }
        self.scanned = Some((changes, now));
        // To a job, this is the same as a crash.
        for running in self.running.values() {
            let entry = self.entries.get(&running.account);
            if entry.is_none_or(|entry| entry.record.request_number != running.request_number) {
                running.task.abort();
            }
        }
        Ok(())
    }

    /// Decides on the waiting cutovers, once all accounts with shares are verified or have failed.
    async fn check_groups(&mut self) -> Result<(), StoreError> {
        let mut users = Vec::new();
        for entry in self.entries.values() {
            if entry.group == GroupCheck::Verified {
                users.push(entry.record.user.clone());
            }
        }
        if users.is_empty() || self.entries.values().any(Entry::is_unverified) {
            return Ok(());
        }
        let mut refusals = self.service.held_back(&users).await?;
        for (id, entry) in &mut self.entries {
            if entry.group == GroupCheck::Verified {
                let refusal = refusals.remove(id);
                entry.group = refusal.map_or(GroupCheck::Passed, GroupCheck::Failed);
                entry.due = Instant::now();
            }
        }
        Ok(())
    }

    /// Starts due jobs of one kind until its concurrency limit is reached.
    fn fill(&mut self, lane: Lane) {
        let busy = self.running.values().filter(|job| job.lane == lane).count();
        let now = Instant::now();
        let is_ready = |entry: &&Entry| {
            entry.due <= now
                && entry.group != GroupCheck::Verified
                && Lane::of(&entry.record) == lane
                && !(self.running.values()).any(|job| job.account == entry.record.account)
        };
        if busy >= lane.slots() {
            return;
        }
        let mut ready: Vec<&Entry> = self.entries.values().filter(is_ready).collect();
        // An interrupted request comes first, because its account may be switching.
        ready.sort_by_key(|Entry { record, due, .. }| {
            (record.request.is_none(), record.attempts == 0, *due)
        });
        for entry in ready.into_iter().take(lane.slots() - busy) {
            let (service, account) = (Arc::clone(&self.service), entry.record.account);
            let task =
                self.jobs.spawn(job::run(service, account, entry.token, entry.group.clone()));
            let running =
                Running { account, lane, request_number: entry.record.request_number, task };
            self.running.insert(running.task.id(), running);
        }
    }

    fn reschedule(&mut self, ended: Result<(Id, Result<JobOutcome, JobError>), JoinError>) {
        let (id, result) = match ended {
            Ok(ended) => ended,
            Err(error) if error.is_cancelled() => (error.id(), Err(JobError::Superseded)),
            Err(error) => {
                let panic = StoreError::Internal(error.to_string());
                (error.id(), Err(panic.into()))
            }
        };
        let Some(job) = self.running.remove(&id) else {
            return;
        };
        let Some(entry) = self.entries.get_mut(&job.account) else {
            return;
        };
        if entry.record.request_number != job.request_number {
            // The new request is due already.
            return;
        }
        let delay = match result {
            Ok(JobOutcome::Ended { leftovers }) => {
                self.entries.remove(&job.account);
                self.leftovers.extend(leftovers.map(|problem| (job.account, problem)));
                return;
            }
            Ok(JobOutcome::Continues { record, retry_after }) => {
                entry.failures = record.error.as_ref().map_or(0, |_| entry.failures + 1);
                (entry.token, entry.error) = (Some(record.token), None);
                entry.record = *record;
                if entry.is_unverified() {
                    entry.group = GroupCheck::Verified;
                } else if matches!(entry.group, GroupCheck::Failed(_)) {
                    entry.group = GroupCheck::Due;
                }
                retry_after.unwrap_or(match entry.failures {
                    0 => interval(&entry.record, self.service.now()),
                    failures => RETRY.delay(failures),
                })
            }
            Err(JobError::Superseded) => DELAY_MIN,
            Err(JobError::Store(error)) => {
                if entry.error.is_none() {
                    warn!(user = %entry.record.user, %error, "a migration was interrupted");
                }
                entry.error = Some(error.to_string());
                entry.failures += 1;
                match entry.record.is_changing() {
                    true => DELAY_MIN,
                    false => RETRY.delay(entry.failures),
                }
            }
        };
        entry.due = Instant::now() + delay;
    }

    fn count(&self) -> Tally {
        let mut tally = Tally::default();
        for Entry { record, error, .. } in self.entries.values() {
            let state = record.state();
            if let Some(at) = MigrationState::ACTIVE.iter().position(|it| *it == state) {
                tally.states[at] += 1;
            }
            if let Some(problem) = error.clone().or_else(|| record.problem()) {
                tally.failing += 1;
                (tally.example).get_or_insert_with(|| format!("{}: {problem}", record.user));
            }
        }
        tally.failing += self.leftovers.len() as u64;
        if tally.example.is_none() {
            tally.example = self.leftovers.values().next().cloned();
        }
        tally
    }
}

/// Collects the problems of ended migrations, and deletes those of removed accounts, which no
/// command can name.
async fn find_leftovers(
    service: &MigrationService,
    records: &[Migration],
) -> Result<BTreeMap<AccountId, String>, StoreError> {
    let mut found = BTreeMap::new();
    for record in records.iter().filter(|record| record.has_ended()) {
        if !record.has_leftovers() {
            continue;
        }
        if let Some(account) = service.directory.account_by_id(record.account).await? {
            // The problem quotes a command, and the recorded address may have a new owner.
            let mut record = record.clone();
            record.user = account.address.clone();
            found.extend(record.leftovers_problem().map(|problem| (record.account, problem)));
        } else {
            service.table.remove(record.account).await?;
        }
    }
    Ok(found)
}

/// Time until the next pass, after one that had no error.
fn interval(record: &Migration, now: Timestamp) -> Duration {
    match record.phase {
        // Late deliveries to the back end are most likely just after the cutover.
        Phase::CutOver { at, .. } => (now.distance(at) / 2).clamp(DELAY_MIN, FOLLOW_INTERVAL),
        _ => FOLLOW_INTERVAL,
    }
}
