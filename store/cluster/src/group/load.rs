//! Recent load of a group, for `mailrook status` and the metrics.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use mailrook_kv::WorkEstimate;
use mailrook_types::{AccountId, ShardId};
use rustc_hash::FxHashMap;
use tokio::time::Instant;

/// A report covers the current period and the previous one.
const PERIOD: Duration = Duration::from_secs(30);

/// Wait for a turn that counts as overload.
const OVERLOAD_WAIT: Duration = Duration::from_secs(2);

/// Number of charges in a period after which only commands of [`NOTABLE_TIME`] add another.
const SMALL_CHARGES_MAX: usize = 256;
const NOTABLE_TIME: Duration = Duration::from_millis(2);

/// Number of accounts in a report.
const BUSIEST_MAX: usize = 3;

/// Load of a replica. *Recent* is the last 30 to 60 seconds. Waits, refusals and accounts are known
/// only for the time in which it led.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupLoad {
    /// Shard of the group.
    pub shard: ShardId,
    /// True if a command was recently refused, or waited two seconds for its turn.
    pub is_overloaded: bool,
    /// Number of commands that are waiting for their turn.
    pub waiting: usize,
    /// Longest recent wait for a turn.
    pub longest_wait: Duration,
    /// Number of recently refused proposals, including retries.
    pub refusals: u64,
    /// Up to three accounts with the most recent apply time, busiest first.
    pub busiest: Vec<AccountWork>,
    /// True if the replica has made progress on a large command or batch in the last second.
    pub is_applying: bool,
    /// Number of refused proposals since the replica started.
    pub refusals_total: u64,
    /// Sum of all waits for a turn since the replica started.
    pub wait_total: Duration,
    /// Time spent applying commands since the replica started.
    pub apply_total: Duration,
}

/// An account's part in a [`GroupLoad`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccountWork {
    /// The account.
    pub account: AccountId,
    /// Kind of command that took most of its time, such as `COPY`.
    pub command: &'static str,
    /// Its share of the group's recent apply time.
    pub share_percent: u8,
}

impl GroupLoad {
    /// Load of a replica that has done nothing.
    pub fn idle(shard: ShardId) -> GroupLoad {
        LoadHistory::new().report(shard)
    }
}

/// Measurements behind a [`GroupLoad`].
pub(super) struct LoadHistory {
    period_start: Instant,
    current: Period,
    previous: Period,
    refusals_total: u64,
    wait_total: Duration,
}

#[derive(Default)]
struct Period {
    longest_wait: Duration,
    refusals: u64,
    apply_time: Duration,
    /// Apply time by account and kind of command.
    charges: FxHashMap<(u64, &'static str), Duration>,
}

impl LoadHistory {
    pub(super) fn new() -> LoadHistory {
        LoadHistory {
            period_start: Instant::now(),
            current: Period::default(),
            previous: Period::default(),
            refusals_total: 0,
            wait_total: Duration::ZERO,
        }
    }

    pub(super) fn charge(&mut self, work: WorkEstimate, time: Duration) {
        self.rotate();
        self.current.apply_time += time;
        let Some(account) = work.account else { return };
        let charges = &mut self.current.charges;
        if let Some(charged) = charges.get_mut(&(account, work.kind)) {
            *charged += time;
        } else if charges.len() < SMALL_CHARGES_MAX || time >= NOTABLE_TIME {
            charges.insert((account, work.kind), time);
        }
    }

    /// Records that a command has waited `more`, and `so_far` in all.
    pub(super) fn record_wait(&mut self, more: Duration, so_far: Duration) {
        self.rotate();
        self.wait_total += more;
        self.current.longest_wait = self.current.longest_wait.max(so_far);
    }

    pub(super) fn record_refusal(&mut self) {
        self.rotate();
        self.refusals_total += 1;
        self.current.refusals += 1;
    }

    /// Returns a report that lacks the present state of the queue and the state machine.
    pub(super) fn report(&mut self, shard: ShardId) -> GroupLoad {
        self.rotate();
        let longest_wait = self.current.longest_wait.max(self.previous.longest_wait);
        let refusals = self.current.refusals + self.previous.refusals;
        GroupLoad {
            shard,
            is_overloaded: refusals > 0 || longest_wait >= OVERLOAD_WAIT,
            waiting: 0,
            longest_wait,
            refusals,
            busiest: self.busiest(),
            is_applying: false,
            refusals_total: self.refusals_total,
            wait_total: self.wait_total,
            apply_total: Duration::ZERO,
        }
    }

    fn busiest(&self) -> Vec<AccountWork> {
        let total = self.current.apply_time + self.previous.apply_time;
        let mut accounts: BTreeMap<u64, (Duration, (Duration, &'static str))> = BTreeMap::new();
        for (&(account, kind), &time) in self.current.charges.iter().chain(&self.previous.charges) {
            let (sum, largest) = accounts.entry(account).or_default();
            *sum += time;
            *largest = (time, kind).max(*largest);
        }
        let mut accounts = Vec::from_iter(accounts);
        accounts.sort_by_key(|(_, (sum, _))| Reverse(*sum));
        let busiest = accounts.into_iter().take(BUSIEST_MAX);
        busiest
            .map(|(account, (sum, (_, command)))| AccountWork {
                account: AccountId(account),
                command,
                share_percent: (100 * sum.as_nanos() / total.as_nanos().max(1)) as u8,
            })
            .filter(|work| work.share_percent > 0)
            .collect()
    }

    fn rotate(&mut self) {
        let age = self.period_start.elapsed();
        if age >= 2 * PERIOD {
            (self.previous, self.current) = Default::default();
            self.period_start += age;
        } else if age >= PERIOD {
            self.previous = std::mem::take(&mut self.current);
            self.period_start += PERIOD;
        }
    }
}
