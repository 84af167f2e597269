//! Accounting of expunged mail that is still on the disk, and the upload limit that follows from it.
//!
//! Every replica records what it applies, so a new leader knows as much as the old one.

mod saved;

use std::{collections::BTreeMap, time::Duration};

use mailrook_kv::{SpaceChange, SpaceCharge};
use mailrook_types::{AccountId, ShardId};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// Charges that expire within this time of each other are merged, which bounds an account's periods.
const PERIOD_MS: i64 = 5 * 60_000;

/// Charges that expire later than this were stamped by a clock that ran ahead, and are ignored.
const CHARGE_MS_MAX: i64 = 2 * 3_600_000;

/// An account may waste a quarter of the headroom. With the copy in the Raft log, that is half.
const HEADROOM_DIVISOR: u64 = 4;

/// Allowance on any disk: an hour of autosaved text.
const ALLOWANCE_BYTES_MIN: u64 = 1 << 20;

/// Uploads up to this size, such as drafts without attachments, have twice the allowance.
const SMALL_UPLOAD_BYTES: u64 = 128 << 10;

/// Highest [`Floor`]: room for several of the largest messages. Above it, an account is not blamed
/// for the growth of others.
const FLOOR_BYTES_MAX: u64 = 256 << 20;

/// Time after an account was last limited at which its [`Floor`] is forgotten.
const FLOOR_MS: i64 = 24 * 3_600_000;

/// Retry time for an account at its [`Floor`]. The time of reclamation is unknown.
const FLOOR_DELAY: Duration = Duration::from_secs(3_600);

/// Expunged mail of one account that is not yet freed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnfreedMail {
    /// Account that expunged it.
    pub account: AccountId,
    /// Uncompressed size; 0 if it has expired, but the account is still limited.
    pub bytes: u64,
    /// Time until all of it has expired.
    pub expires_in: Duration,
    /// True if the account has exceeded its allowance on this node, or is held by its floor.
    pub is_limited: bool,
}

/// Recent uploads and expunges on the replicas of one node.
///
/// `headroom` is the free space above the reserve, in bytes.
#[derive(Default)]
pub(crate) struct UnfreedLedger {
    /// Log index of the last recorded change of each shard. Locked before `accounts`.
    indexes: Mutex<BTreeMap<ShardId, u64>>,
    accounts: Mutex<BTreeMap<(ShardId, u64), Vec<Period>>>,
    /// Locked after `accounts`.
    floors: Mutex<BTreeMap<(ShardId, u64), Floor>>,
}

/// Headroom that an account must leave after it has exceeded its allowance. Expired mail may stay
/// in the Raft log and in blob files, so hourly allowances would otherwise add up to a full disk.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Floor {
    bytes: u64,
    expires_ms: i64,
    /// Size of the last upload that the floor refused.
    refused_bytes: u64,
}

impl Floor {
    fn refuses(&self, bytes: u64, headroom: u64) -> bool {
        // Once in the log, and once in the tables.
        headroom.saturating_sub(bytes.saturating_mul(2)) < self.bytes / allowance_factor(bytes)
    }

    /// True if it refuses all large uploads, or would refuse the last one again.
    fn is_limiting(&self, headroom: u64) -> bool {
        self.refuses(self.refused_bytes.max(SMALL_UPLOAD_BYTES + 1), headroom)
    }
}

/// Charges with similar expiry times. An account's periods are in the order of their creation.
#[derive(Clone, Serialize, Deserialize)]
struct Period {
    first_expiry_ms: i64,
    last_expiry_ms: i64,
    /// Latest expiry of the released bytes.
    released_expiry_ms: i64,
    uploaded: u64,
    released: u64,
}

impl UnfreedLedger {
    /// Records the effects of committed commands, of which the last has the log index `index`.
    pub(crate) fn record_applied(&self, shard: ShardId, index: u64, changes: &[SpaceChange]) {
        if changes.is_empty() {
            return;
        }
        let mut indexes = self.indexes.lock();
        // A repaired replica applies entries again.
        if indexes.get(&shard).is_none_or(|last| *last < index) {
            indexes.insert(shard, index);
            self.record(shard, changes);
        }
    }

    fn record(&self, shard: ShardId, changes: &[SpaceChange]) {
        let mut accounts = self.accounts.lock();
        for change in changes {
            match change {
                SpaceChange::Uploaded(charge) => {
                    let periods = accounts.entry((shard, charge.account)).or_default();
                    period_for(periods, charge).uploaded += charge.bytes;
                }
                SpaceChange::Released(charge) => {
                    let periods = accounts.entry((shard, charge.account)).or_default();
                    let period = period_for(periods, charge);
                    period.released += charge.bytes;
                    period.released_expiry_ms = charge.expires_ms;
                }
                SpaceChange::Freed { expires_ms } => accounts
                    .range_mut((shard, 0)..=(shard, u64::MAX))
                    .flat_map(|(_, periods)| periods)
                    .filter(|period| period.released_expiry_ms <= *expires_ms)
                    .for_each(|period| period.released = 0),
            }
        }
    }

    /// Time until the account may upload `bytes`; `None` if it may now.
    pub(crate) fn upload_delay(
        &self,
        shard: ShardId,
        account: AccountId,
        bytes: u64,
        headroom: u64,
        now_ms: i64,
    ) -> Option<Duration> {
        let key = (shard, account.0);
        let factor = allowance_factor(bytes);
        if let Some(delay) = self.churn_delay(key, factor * allowance(headroom), now_ms) {
            self.raise_floor(key, headroom, now_ms);
            return Some(delay);
        }
        let mut floors = self.floors.lock();
        let floor = floors.get_mut(&key)?;
        if floor.expires_ms <= now_ms || !floor.refuses(bytes, headroom) {
            return None;
        }
        floor.refused_bytes = bytes;
        floor.expires_ms = now_ms.saturating_add(FLOOR_MS);
        Some(FLOOR_DELAY)
    }

    /// True if an account of the shard was limited, and the headroom has shrunk towards its floor.
    pub(crate) fn is_near_floor(&self, shard: ShardId, headroom: u64) -> bool {
        let floors = self.floors.lock();
        let mut of_shard = floors.range((shard, 0)..=(shard, u64::MAX));
        of_shard.any(|(_, floor)| headroom / 2 < floor.bytes)
    }

    fn raise_floor(&self, key: (ShardId, u64), headroom: u64, now_ms: i64) {
        let mut floors = self.floors.lock();
        let floor = floors.entry(key).or_default();
        floor.bytes = (headroom / 2).clamp(floor.bytes, FLOOR_BYTES_MAX);
        floor.expires_ms = now_ms.saturating_add(FLOOR_MS);
    }

    fn churn_delay(&self, key: (ShardId, u64), allowed: u64, now_ms: i64) -> Option<Duration> {
        let mut accounts = self.accounts.lock();
        let periods = accounts.get_mut(&key)?;
        drop_expired(periods, now_ms);
        let last_excess =
            (0..periods.len()).take_while(|from| churn(&periods[*from..]) > allowed).last()?;
        Some(time_until(periods[last_excess].last_expiry_ms, now_ms))
    }

    /// Lists the accounts of a shard that have unfreed mail or are limited, and updates charges and floors.
    pub(crate) fn list(&self, shard: ShardId, headroom: u64, now_ms: i64) -> Vec<UnfreedMail> {
        let mut accounts = self.accounts.lock();
        (self.floors.lock()).retain(|_, floor| floor.expires_ms > now_ms);
        let (mut listed, mut idle) = (Vec::new(), Vec::new());
        for (key, periods) in accounts.range_mut((shard, 0)..=(shard, u64::MAX)) {
            drop_expired(periods, now_ms);
            if periods.is_empty() {
                idle.push(*key);
            } else if let Some(last) = periods.iter().rfind(|period| period.released > 0) {
                let is_limited = churn(periods) > allowance(headroom);
                if is_limited {
                    self.raise_floor(*key, headroom, now_ms);
                }
                listed.push(UnfreedMail {
                    account: AccountId(key.1),
                    bytes: periods.iter().map(|period| period.released).sum(),
                    expires_in: time_until(last.released_expiry_ms, now_ms),
                    is_limited,
                });
            }
        }
        for key in idle {
            accounts.remove(&key);
        }
        let floors = self.floors.lock();
        let of_shard = floors.range((shard, 0)..=(shard, u64::MAX));
        for (key, _) in of_shard.filter(|(_, floor)| floor.is_limiting(headroom)) {
            let account = AccountId(key.1);
            match listed.iter_mut().find(|mail| mail.account == account) {
                Some(mail) => mail.is_limited = true,
                None => listed.push(UnfreedMail {
                    account,
                    bytes: 0,
                    expires_in: Duration::ZERO,
                    is_limited: true,
                }),
            }
        }
        listed
    }
}

fn period_for<'a>(periods: &'a mut Vec<Period>, charge: &SpaceCharge) -> &'a mut Period {
    let expires_ms = charge.expires_ms;
    let age_ms = |period: &Period| expires_ms.saturating_sub(period.first_expiry_ms);
    if periods.last().is_none_or(|last| !(0..PERIOD_MS).contains(&age_ms(last))) {
        periods.retain(|period| (0..CHARGE_MS_MAX).contains(&age_ms(period)));
        periods.push(Period {
            first_expiry_ms: expires_ms,
            last_expiry_ms: expires_ms,
            released_expiry_ms: expires_ms,
            uploaded: 0,
            released: 0,
        });
    }
    let last = periods.len() - 1;
    periods[last].last_expiry_ms = expires_ms;
    &mut periods[last]
}

fn drop_expired(periods: &mut Vec<Period>, now_ms: i64) {
    periods.retain(|period| {
        (1..CHARGE_MS_MAX).contains(&period.last_expiry_ms.saturating_sub(now_ms))
    });
}

/// Unfreed bytes, up to the amount uploaded: deleting old mail takes no new space.
fn churn(periods: &[Period]) -> u64 {
    let uploaded: u64 = periods.iter().map(|period| period.uploaded).sum();
    let released: u64 = periods.iter().map(|period| period.released).sum();
    released.min(uploaded)
}

fn allowance(headroom: u64) -> u64 {
    (headroom / HEADROOM_DIVISOR).max(ALLOWANCE_BYTES_MIN)
}

fn allowance_factor(bytes: u64) -> u64 {
    if bytes <= SMALL_UPLOAD_BYTES { 2 } else { 1 }
}

fn time_until(time_ms: i64, now_ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(time_ms.saturating_sub(now_ms)).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHARD: ShardId = ShardId(1);
    const MB: u64 = 1_000_000;
    const HOUR_MS: i64 = 3_600_000;

    fn charge(account: u64, bytes: u64, now_ms: i64) -> SpaceCharge {
        SpaceCharge { account, bytes, expires_ms: now_ms + HOUR_MS }
    }

    fn save_and_expunge(ledger: &UnfreedLedger, charge: SpaceCharge) {
        ledger.record(SHARD, &[SpaceChange::Uploaded(charge), SpaceChange::Released(charge)]);
    }

    #[test]
    fn draft_loops_leave_space_for_mail() {
        for accounts in 1..=3 {
            for bytes in [100_000, MB, 3 * MB, 9 * MB] {
                let (ledger, mut headroom) = (UnfreedLedger::default(), 200 * MB);
                for second in 0..3_600 {
                    let (account, now_ms) = (second % accounts, second as i64 * 1_000);
                    if ledger
                        .upload_delay(SHARD, AccountId(account), bytes, headroom, now_ms)
                        .is_none()
                    {
                        save_and_expunge(&ledger, charge(account, bytes, now_ms));
                        // Once in the log, and once in the tables.
                        headroom = headroom.saturating_sub(2 * bytes);
                    }
                }
                assert!(headroom > 40 * MB, "{accounts} x {bytes}: {headroom}");
            }
        }
    }

    #[test]
    fn week_long_loop_leaves_space_although_nothing_is_reclaimed() {
        for bytes in [100_000, MB, 9 * MB] {
            let (ledger, mut headroom) = (UnfreedLedger::default(), 200 * MB);
            let is_allowed = |account, headroom, now_ms| {
                ledger.upload_delay(SHARD, AccountId(account), bytes, headroom, now_ms).is_none()
            };
            let end_ms = 7 * 24 * HOUR_MS;
            for now_ms in (0..end_ms).step_by(10_000) {
                if is_allowed(1, headroom, now_ms) {
                    save_and_expunge(&ledger, charge(1, bytes, now_ms));
                    headroom = headroom.saturating_sub(2 * bytes);
                }
            }
            assert!(headroom > 15 * MB, "{bytes}: {headroom}");
            assert!(ledger.is_near_floor(SHARD, headroom));
            let listed = ledger.list(SHARD, headroom, end_ms);
            assert_eq!((listed[0].bytes, listed[0].is_limited), (0, true));
            assert_eq!(ledger.list(SHARD, 200 * MB, end_ms), []);
            assert!(is_allowed(2, headroom, end_ms));
            assert!(is_allowed(1, 200 * MB, end_ms));
            assert!(is_allowed(1, headroom, end_ms + FLOOR_MS));
        }
    }

    #[test]
    fn limit_needs_a_short_disk_and_ends_when_announced() {
        let ledger = UnfreedLedger::default();
        save_and_expunge(&ledger, charge(1, 30 * MB, 0));
        save_and_expunge(&ledger, charge(1, 30 * MB, HOUR_MS / 2));
        let delay = |bytes, headroom, now_ms| {
            ledger.upload_delay(SHARD, AccountId(1), bytes, headroom, now_ms)
        };
        assert_eq!(delay(MB, 1_000 * MB, HOUR_MS / 2), None);
        assert_eq!(delay(1_000, 200 * MB, HOUR_MS / 2), None);
        assert_eq!(delay(MB, 200 * MB, HOUR_MS / 2), Some(Duration::from_secs(1_800)));
        assert_eq!(delay(MB, 200 * MB, HOUR_MS), None);
        assert!(ledger.list(SHARD, 200 * MB, 2 * HOUR_MS).is_empty());
        assert!(ledger.accounts.lock().is_empty());
    }

    #[test]
    fn deleting_old_mail_limits_nothing() {
        let ledger = UnfreedLedger::default();
        ledger.record(SHARD, &[SpaceChange::Released(charge(1, 5_000 * MB, 0))]);
        assert_eq!(ledger.upload_delay(SHARD, AccountId(1), MB, 10 * MB, 0), None);
        assert_eq!(ledger.list(SHARD, 10 * MB, 0)[0].bytes, 5_000 * MB);
    }

    #[test]
    fn early_freeing_lifts_the_limit() {
        let ledger = UnfreedLedger::default();
        save_and_expunge(&ledger, charge(1, 60 * MB, 0));
        let freed = [SpaceChange::Freed { expires_ms: HOUR_MS }];
        ledger.record(ShardId(2), &freed);
        assert!(ledger.list(SHARD, 0, 0)[0].is_limited);
        ledger.record(SHARD, &freed);
        assert_eq!(ledger.upload_delay(SHARD, AccountId(1), MB, 0, 0), None);
    }
}
