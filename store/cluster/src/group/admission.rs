//! Admission control on a group's leader. Commands are applied in log order, so accounts must take
//! turns before the log.
//!
//! A small command is admitted at once, and so is one that fits its account's window. Any other
//! waits for the group's only turn, which it holds until it is applied.

#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, pin::pin, sync::Arc, time::Duration};

use mailrook_kv::WorkEstimate;
use mailrook_pacing::{FairQueue, Turn};
use mailrook_types::ShardId;
use parking_lot::Mutex;
use tokio::{
    runtime::Handle,
    time::{Instant, sleep, timeout},
};

use super::{
    GroupError, GroupLoad,
    apply_progress::{ApplyProgress, PROGRESS_VALIDITY},
    load::LoadHistory,
};

/// Apply time of one item: a COPY of 16,000 messages takes 0.15 s.
const ITEM_TIME: Duration = Duration::from_micros(10);

/// Items up to which a command's fixed cost dominates.
const SMALL_ITEMS_MAX: u64 = 4;

/// Items that an account may have in the log without a turn: about the time of one fsync.
const ACCOUNT_WINDOW_ITEMS: u64 = 512;
const GROUP_WINDOW_ITEMS: u64 = 8 * ACCOUNT_WINDOW_ITEMS;

/// Places in the queue. A waiting command may hold one of a connection's 1,024 request slots. An
/// account's first command always gets a place.
const ACCOUNT_PLACES_MAX: u64 = 32;
const GROUP_PLACES_MAX: u64 = 128;

/// Size for which a command takes another place: a connection has 64 MiB for its 1,024 requests.
const PLACE_BYTES: usize = 64 << 10;

/// Longest wait behind commands of the same account. Mail clients give up after about a minute.
const BACKLOG_WAIT_MAX: Duration = Duration::from_secs(30);

/// Longest wait of an account's first command.
const WAIT_MAX: Duration = Duration::from_secs(120);

/// Interval at which an unfinished wait is recorded.
const WAIT_SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// Apply time from which a pause may follow a turn.
const LONG_TURN: Duration = Duration::from_millis(50);

/// Pause that suffices for the consecutive store calls of one delivery or IMAP command.
const SUFFICIENT_PAUSE: Duration = Duration::from_secs(1);

/// Time within which the next step of a large MOVE or EXPUNGE arrives, even from a distant node.
const STEP_GAP_MAX: Duration = Duration::from_millis(250);

type AccountKey = Option<u64>;

/// Admission control of one group.
pub(super) struct AdmissionControl {
    turns: FairQueue<AccountKey>,
    progress: Arc<ApplyProgress>,
    state: Mutex<AdmissionState>,
    runtime: Handle,
}

struct AdmissionState {
    /// Items that were admitted without a turn, and are not applied yet.
    window: Usage,
    /// Places of the commands that wait for the turn or hold it.
    places: Usage,
    /// Account that got the last turn.
    holder: AccountKey,
    /// True if a read barrier or another account's command has arrived since then.
    has_delayed_others: bool,
    /// Time up to which the queue counts as moving.
    moving_until: Instant,
    /// Time up to which a further step of an account's last large command may arrive.
    next_step_until: Instant,
    history: LoadHistory,
}

/// Right to be in the log, to be dropped when the command is applied or discarded.
pub(crate) struct Admission {
    control: Arc<AdmissionControl>,
    account: AccountKey,
    window_items: u64,
    places: u64,
    /// The turn, and the group's total apply time when it began.
    turn: Option<(Turn<AccountKey>, Duration)>,
    has_followers: bool,
}

impl AdmissionControl {
    pub(super) fn new(progress: Arc<ApplyProgress>) -> Arc<AdmissionControl> {
        Arc::new(AdmissionControl {
            turns: FairQueue::new(1),
            progress,
            state: Mutex::new(AdmissionState {
                window: Usage::default(),
                places: Usage::default(),
                holder: None,
                has_delayed_others: false,
                moving_until: Instant::now(),
                next_step_until: Instant::now(),
                history: LoadHistory::new(),
            }),
            runtime: Handle::current(),
        })
    }

    /// Waits until a command may enter the log, or fails with [`GroupError::Overloaded`]. A small
    /// command needs no [`Admission`]. Cancel safe.
    pub(super) async fn admit(
        self: &Arc<Self>,
        work: WorkEstimate,
        len_bytes: usize,
        has_followers: bool,
    ) -> Result<Option<Box<Admission>>, GroupError> {
        let WorkEstimate { account, items, .. } = work;
        let admission = |window_items, places| {
            let control = Arc::clone(self);
            Box::new(Admission {
                control,
                account,
                window_items,
                places,
                turn: None,
                has_followers,
            })
        };
        let (mut admission, wait_max) = {
            let state = &mut *self.state.lock();
            state.has_delayed_others |= account != state.holder;
            if items <= SMALL_ITEMS_MAX {
                return Ok(None);
            }
            if state.window.of(account) + items <= ACCOUNT_WINDOW_ITEMS
                && state.window.total + items <= GROUP_WINDOW_ITEMS
            {
                state.window.add(account, items);
                return Ok(Some(admission(items, 0)));
            }
            let wait_max = match state.places.of(account) {
                0 => WAIT_MAX,
                1..ACCOUNT_PLACES_MAX if state.places.total < GROUP_PLACES_MAX => BACKLOG_WAIT_MAX,
                _ => return Err(state.refuse()),
            };
            let places = 1 + (len_bytes / PLACE_BYTES) as u64;
            state.places.add(account, places);
            (admission(0, places), wait_max)
        };
        // Boxed, so that small commands do not carry this state.
        let turn = Box::pin(self.wait_for_turn(work, wait_max)).await?;
        admission.turn = Some((turn, self.progress.total()));
        Ok(Some(admission))
    }

    /// Records a read that must wait for the commands in the log.
    pub(super) fn record_read_barrier(&self) {
        self.state.lock().has_delayed_others = true;
    }

    /// Records the measured apply time of a command.
    pub(super) fn charge(&self, work: WorkEstimate, time: Duration) {
        self.state.lock().history.charge(work, time);
    }

    /// True if large commands are being applied, or the queue for them is moving.
    pub(super) fn is_busy(&self) -> bool {
        self.progress.is_applying() || Instant::now() < self.state.lock().moving_until
    }

    /// True if an account's command awaits the turn, holds it, or has only just released it.
    pub(super) fn has_bulk_commands(&self) -> bool {
        let state = self.state.lock();
        state.places.total > state.places.of(None) || Instant::now() < state.next_step_until
    }

    pub(super) fn load(&self, shard: ShardId) -> GroupLoad {
        let recent = self.state.lock().history.report(shard);
        GroupLoad {
            waiting: self.turns.waiting(),
            is_applying: self.progress.is_applying(),
            apply_total: self.progress.total(),
            ..recent
        }
    }

    async fn wait_for_turn(
        &self,
        work: WorkEstimate,
        wait_max: Duration,
    ) -> Result<Turn<AccountKey>, GroupError> {
        let estimate = ITEM_TIME * u32::try_from(work.items).unwrap_or(u32::MAX);
        let mut turn = pin!(self.turns.turn(work.account, estimate));
        let mut waited = Duration::ZERO;
        loop {
            let start = Instant::now();
            let granted = timeout(WAIT_SAMPLE_INTERVAL, &mut turn).await;
            let more = start.elapsed();
            waited += more;
            let mut state = self.state.lock();
            state.history.record_wait(more, waited);
            if let Ok(turn) = granted {
                state.holder = work.account;
                state.has_delayed_others = false;
                return Ok(turn);
            }
            if waited >= wait_max {
                return Err(state.refuse());
            }
        }
    }

    /// Passes the turn on. After a long one, a pause lets the delayed operations finish all their
    /// calls, and slower followers catch up. It is charged to the account that caused it.
    fn end_turn(&self, turn: Turn<AccountKey>, apply_time: Duration, has_followers: bool) {
        let has_backlog = self.turns.waiting() > 0;
        let mut state = self.state.lock();
        if state.has_delayed_others {
            // Small commands and reads have waited in the log, rather than for a turn.
            state.history.record_wait(Duration::ZERO, apply_time);
        }
        let needs_pause = state.has_delayed_others || has_followers && has_backlog;
        if needs_pause && apply_time >= LONG_TURN {
            let pause = SUFFICIENT_PAUSE.clamp(apply_time / 4, apply_time / 2);
            state.moving_until = Instant::now() + pause + PROGRESS_VALIDITY;
            self.runtime.spawn(async move {
                sleep(pause).await;
                drop(turn);
            });
        } else if has_backlog {
            state.moving_until = Instant::now() + PROGRESS_VALIDITY;
        }
    }
}

impl AdmissionState {
    fn refuse(&mut self) -> GroupError {
        self.history.record_refusal();
        GroupError::Overloaded
    }
}

impl Drop for Admission {
    fn drop(&mut self) {
        let control = &self.control;
        let mut state = control.state.lock();
        state.window.remove(self.account, self.window_items);
        state.places.remove(self.account, self.places);
        if self.turn.is_some() && self.account.is_some() {
            state.next_step_until = Instant::now() + STEP_GAP_MAX;
        }
        drop(state);
        if let Some((turn, before)) = self.turn.take() {
            control.end_turn(turn, control.progress.total() - before, self.has_followers);
        }
    }
}

/// Use of a resource, in total and by account.
#[derive(Default)]
struct Usage {
    total: u64,
    accounts: BTreeMap<AccountKey, u64>,
}

impl Usage {
    fn of(&self, account: AccountKey) -> u64 {
        self.accounts.get(&account).copied().unwrap_or(0)
    }

    fn add(&mut self, account: AccountKey, amount: u64) {
        self.total += amount;
        *self.accounts.entry(account).or_default() += amount;
    }

    fn remove(&mut self, account: AccountKey, amount: u64) {
        self.total -= amount;
        match self.of(account) - amount {
            0 => self.accounts.remove(&account),
            left => self.accounts.insert(account, left),
        };
    }
}
