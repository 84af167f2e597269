//! Replicated state of an account's LDAP password, and the rules for sending a bind.
//!
//! The failure count mirrors Active Directory's, which is reset by a successful bind or by a period
//! without failures. Binds stop at a limit, so LDAP's own count never exceeds the limit plus one:
//! the last good password is sent regardless, and is forgotten when it fails. A bind that times out
//! counts as a failure, because some servers delay their answer to a wrong password.

use std::time::Duration;

use mailrook_ldap::BindVerdict;
use mailrook_types::Timestamp;
use serde::{Deserialize, Serialize};

use super::LdapLoginSettings;

/// Age at which a pending bind counts as abandoned: its node has crashed or cannot reach the store.
pub(super) const BIND_ABANDONED_AFTER: Duration = Duration::from_secs(60);
/// Initial backoff before a rejected password is sent to LDAP again.
const RETRY_FIRST_AFTER: Duration = Duration::from_secs(60);
/// Factor by which the backoff grows with each rejection.
const RETRY_BACKOFF: u32 = 5;
/// Retention time of a rejected password; equal to the longest configurable failure window.
const REFUSAL_KEPT_FOR: Duration = Duration::from_secs(24 * 3600);
/// Maximum number of rejected passwords remembered per account; the oldest is dropped.
const REFUSALS_MAX: usize = 8;

/// Argon2id hash of a password as the client sent it.
pub(super) type SlowHash = [u8; 32];

/// Replicated state of one account's LDAP password checks.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct PasswordState {
    /// Version of the credential. State stored for any other version is ignored.
    pub(super) version: u64,
    last_good: Option<Bind>,
    /// LDAP bind that is still awaiting a response.
    pending: Option<Bind>,
    /// Refused passwords, the oldest first.
    refusals: Vec<Refusal>,
    /// Number of consecutive timeouts and wrong passwords, except a wrong last good password.
    failures: u64,
    failed_at: Timestamp,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
struct Bind {
    hash: SlowHash,
    at: Timestamp,
}

#[derive(Clone, Serialize, Deserialize)]
struct Refusal {
    bind: Bind,
    /// Number of earlier binds in which LDAP rejected the same password as wrong.
    repeats: u32,
    /// Reason for refusing the user; `None` if the password was wrong.
    reason: Option<String>,
}

/// Next step in the check of a password.
pub(super) enum Plan {
    /// Accept the password, and cache it for this duration.
    Accept(Duration),
    /// Reject the password as LDAP did earlier. Holds LDAP's reason; `None` for a wrong password.
    Refuse(Option<String>),
    /// Defer the login without a bind, because another failure might lock the account.
    Limit,
    /// Wait for the result of another pending bind for the same account.
    Wait,
    /// Send a bind to LDAP.
    Bind,
}

impl PasswordState {
    /// Returns the parts of a stored password state that have not expired.
    pub(super) fn read(
        stored: Option<PasswordState>,
        version: u64,
        now: Timestamp,
        settings: LdapLoginSettings,
    ) -> PasswordState {
        let mut state = match stored {
            Some(state) if state.version == version => state,
            _ => PasswordState { version, ..PasswordState::default() },
        };
        if let Some(bind) = state.pending
            && now.distance(bind.at) >= BIND_ABANDONED_AFTER
        {
            // LDAP may have counted a failure. But a node that is restarted while LDAP hangs must
            // not cost users their last good password.
            let verdict = (!state.is_last_good(&bind.hash)).then_some(BindVerdict::WrongPassword);
            state.end_bind(verdict, bind.at);
        }
        (state.last_good).take_if(|good| now.distance(good.at) >= settings.outage_lifetime);
        (state.refusals).retain(|refusal| now.distance(refusal.bind.at) < REFUSAL_KEPT_FOR);
        (state.refusals).retain(|it| it.reason.is_none() || it.bind.at >= settings.changed_at);
        if now.distance(state.failed_at) >= settings.failed_binds_window {
            state.failures = 0;
        }
        state
    }

    /// Returns the time at which the row expires.
    pub(super) fn expires(&self, now: Timestamp, settings: LdapLoginSettings) -> Timestamp {
        let good = (self.last_good).map(|good| good.at.saturating_add(settings.outage_lifetime));
        let refused = self.refusals.iter().map(|refusal| refusal.bind);
        let binds = refused.chain(self.pending);
        let ends = binds.map(|bind| bind.at.saturating_add(REFUSAL_KEPT_FOR));
        let counted = (self.failures > 0)
            .then(|| self.failed_at.saturating_add(settings.failed_binds_window));
        ends.chain(good).chain(counted).fold(now, Timestamp::max)
    }

    pub(super) fn is_last_good(&self, hash: &SlowHash) -> bool {
        self.last_good.is_some_and(|good| good.hash == *hash)
    }

    /// True if LDAP is known to have accepted another password last.
    pub(super) fn has_other_last_good(&self, hash: &SlowHash) -> bool {
        self.last_good.is_some_and(|good| good.hash != *hash)
    }

    /// Decides how to check a password. Previously rejected passwords may use half of the
    /// failed-bind limit, and new ones from unfamiliar networks all but one attempt. Neither a
    /// device with an old password nor an attacker can therefore keep the user from trying a new
    /// password.
    pub(super) fn plan(
        &self,
        hash: &SlowHash,
        is_familiar: bool,
        now: Timestamp,
        settings: LdapLoginSettings,
    ) -> Plan {
        let limit = settings.failed_binds_max;
        let has_reached = |share: u64| limit > 0 && self.failures >= share.max(1);
        let share = limit.saturating_sub(u64::from(!is_familiar));
        let mut refusals = self.refusals.iter();
        if let Some(good) = self.last_good.filter(|good| good.hash == *hash) {
            let left = match good.at < settings.changed_at {
                true => Duration::ZERO,
                false => (settings.cache_lifetime).saturating_sub(now.distance(good.at)),
            };
            // Only a timeout puts the last good password among the refusals. That is an outage.
            let has_timed_out = refusals.any(|refusal| refusal.bind.hash == *hash);
            if !left.is_zero() || has_timed_out && has_reached(limit / 2) {
                return Plan::Accept(left);
            }
        } else if let Some(refusal) = refusals.find(|refusal| refusal.bind.hash == *hash) {
            let factor = RETRY_BACKOFF.saturating_pow(refusal.repeats);
            let wait = RETRY_FIRST_AFTER.saturating_mul(factor);
            if now.distance(refusal.bind.at) < wait.min(settings.failed_binds_window)
                || refusal.reason.is_none() && has_reached(limit / 2)
            {
                return Plan::Refuse(refusal.reason.clone());
            }
            // A password that was refused with its user may well be right.
            if has_reached(share) {
                return Plan::Limit;
            }
        } else if has_reached(share) {
            return Plan::Limit;
        }
        match self.pending {
            Some(_) => Plan::Wait,
            None => Plan::Bind,
        }
    }

    pub(super) fn begin_bind(&mut self, hash: SlowHash, at: Timestamp) {
        self.pending = Some(Bind { hash, at });
    }

    /// Records the result of the pending bind; `None` if LDAP did not respond.
    pub(super) fn end_bind(&mut self, verdict: Option<BindVerdict>, at: Timestamp) {
        let (Some(Bind { hash, .. }), Some(verdict)) = (self.pending.take(), verdict) else {
            return;
        };
        let bind = Bind { hash, at };
        let earlier = (self.refusals.iter()).position(|refusal| refusal.bind.hash == hash);
        let earlier = earlier.map(|index| self.refusals.remove(index));
        let (repeats, reason) = match verdict {
            BindVerdict::Accepted => {
                (self.last_good, self.failures) = (Some(bind), 0);
                return;
            }
            BindVerdict::WrongPassword => {
                if self.last_good.take_if(|good| good.hash == hash).is_none() {
                    self.failures += 1;
                }
                self.failed_at = at;
                let wrong = earlier.filter(|earlier| earlier.reason.is_none());
                (wrong.map_or(0, |wrong| wrong.repeats.saturating_add(1)), None)
            }
            BindVerdict::TimedOut => {
                self.failures += 1;
                self.failed_at = at;
                if !self.is_last_good(&hash) {
                    self.refusals.extend(earlier);
                    return;
                }
                (0, Some("the bind timed out".to_owned()))
            }
            BindVerdict::Refused(reason) => {
                self.last_good = None;
                (0, Some(reason.to_owned()))
            }
        };
        if self.refusals.len() >= REFUSALS_MAX {
            self.refusals.remove(0);
        }
        self.refusals.push(Refusal { bind, repeats, reason });
    }
}

#[cfg(test)]
mod tests {
    use super::{super::STATES, *};

    #[test]
    fn stored_format_is_stable() {
        let mut state = PasswordState::read(None, 3, Timestamp(0), LdapLoginSettings::default());
        for (hash, verdict) in [(7, BindVerdict::Accepted), (8, BindVerdict::WrongPassword)] {
            state.begin_bind([hash; 32], Timestamp(1));
            state.end_bind(Some(verdict), Timestamp(2));
        }
        let golden: [&[u8]; 5] = [&[0, 3, 1], &[7; 32], &[4, 0, 1], &[8; 32], &[4, 0, 0, 1, 4]];
        assert_eq!(STATES.encode(&state), golden.concat());
    }

    #[test]
    fn timed_out_binds_stop_at_the_limit_until_the_window_has_passed() {
        let (settings, start) = (LdapLoginSettings::default(), Timestamp(0));
        let now = start.saturating_add(settings.cache_lifetime);
        let (good, other) = ([7; 32], [8; 32]);
        let mut state = PasswordState::read(None, 1, start, settings);
        state.begin_bind(good, start);
        state.end_bind(Some(BindVerdict::Accepted), start);
        for hash in [good, good, other, other] {
            assert!(matches!(state.plan(&hash, true, now, settings), Plan::Bind));
            state.begin_bind(hash, now);
            state.end_bind(Some(BindVerdict::TimedOut), now);
        }
        let plans = |at: Timestamp| {
            let state = PasswordState::read(Some(state.clone()), 1, at, settings);
            [good, other].map(|hash| state.plan(&hash, true, at, settings))
        };
        assert!(matches!(plans(now), [Plan::Accept(_), Plan::Limit]));
        let later = now.saturating_add(settings.failed_binds_window);
        assert!(matches!(plans(later), [Plan::Bind, Plan::Bind]));
    }

    #[test]
    fn abandoned_bind_counts_as_failed_unless_of_the_last_good_password() {
        let (settings, start) = (LdapLoginSettings::default(), Timestamp(0));
        for (hash, failures) in [(7, 0), (8, 1)] {
            let mut state = PasswordState::read(None, 1, start, settings);
            state.begin_bind([7; 32], start);
            state.end_bind(Some(BindVerdict::Accepted), start);
            state.begin_bind([hash; 32], start);
            let row = STATES.encode(&state);
            let read =
                |now| PasswordState::read(STATES.decode(Some(&row)).unwrap(), 1, now, settings);
            let plan = |now| read(now).plan(&[9; 32], false, now, settings);
            let later = start.saturating_add(BIND_ABANDONED_AFTER);
            assert!(matches!((plan(start), plan(later)), (Plan::Wait, Plan::Bind)));
            assert_eq!(read(later).failures, failures);
            assert!(read(later).is_last_good(&[7; 32]));
        }
    }
}
