//! State of a provider for one source address: healthy, paused, or resuming at a growing rate.

use std::{collections::BTreeMap, time::Duration};

use mailrook_types::Timestamp;
use serde::{Deserialize, Serialize};

use super::shared_row::RowValue;

/// Number of times that failed probes double the pause: from 1 minute to 16 by default.
const DOUBLINGS_MAX: u32 = 4;

/// Time after a probe without a verdict, such as one to a greylisted mailbox, until the next.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);

/// Time for which the rate stays limited after a pause.
const RESUMPTION: Duration = Duration::from_secs(600);

/// Number of messages that raise the rate by one per second. Under load it doubles in 14 seconds.
const MESSAGES_PER_STEP: u64 = 20;

/// Maximum number of next hops in backoff per provider, which bounds the row.
const BACKOFFS_MAX: usize = 32;

/// Maximum length of a stored diagnostic, in characters.
const TEXT_MAX: usize = 300;

/// Identifies a pause, so that the results of earlier attempts do not change it. `None` if the
/// provider is healthy.
pub(super) type Epoch = Option<Timestamp>;

/// Stored as JSON.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct ProviderState {
    throttle: Option<Throttle>,
    /// End and cause of the backoff, by next hop.
    backoffs: BTreeMap<String, (Timestamp, String)>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Throttle {
    since: Timestamp,
    ends: Timestamp,
    /// Number of pauses since the last successful probe.
    pauses: u32,
    /// Earliest time of the next message.
    pub(super) next: Timestamp,
    /// Determines the rate. Each message raises it by one, and each pause halves it.
    pub(super) level: u64,
    pub(super) reply: String,
}

/// Time between two messages during a resumption.
pub(super) fn resumption_interval(level: u64) -> Duration {
    Duration::from_millis((1_000 * MESSAGES_PER_STEP).div_ceil(MESSAGES_PER_STEP + level))
}

impl Throttle {
    pub(super) fn is_paused(&self) -> bool {
        self.pauses > 0
    }
}

impl ProviderState {
    pub(super) fn throttle(&self, now: Timestamp) -> Option<&Throttle> {
        self.throttle.as_ref().filter(|throttle| now < throttle.ends)
    }

    pub(super) fn epoch(&self, now: Timestamp) -> Epoch {
        self.throttle(now).map(|throttle| throttle.since)
    }

    /// Records a throttling reply to an attempt that began in `epoch`. Returns true for a new pause.
    pub(super) fn pause(
        &mut self,
        epoch: Epoch,
        reply: &str,
        first: Duration,
        now: Timestamp,
    ) -> bool {
        let (pauses, level) = match self.throttle(now) {
            Some(known) if Some(known.since) != epoch => return false,
            Some(known) => (known.pauses, known.level / 2),
            None => (0, 0),
        };
        let next = now.saturating_add(first * 2_u32.pow(pauses.min(DOUBLINGS_MAX)));
        self.throttle = Some(Throttle {
            since: now,
            ends: next.saturating_add(RESUMPTION),
            pauses: pauses.saturating_add(1),
            next,
            level,
            reply: reply.chars().take(TEXT_MAX).collect(),
        });
        true
    }

    /// Records that a probe of `epoch` was accepted.
    pub(super) fn resume(&mut self, epoch: Epoch, now: Timestamp) {
        if let Some(throttle) = &mut self.throttle
            && Some(throttle.since) == epoch
            && throttle.is_paused()
        {
            throttle.pauses = 0;
            throttle.next = now.saturating_add(resumption_interval(throttle.level));
            throttle.ends = now.saturating_add(RESUMPTION);
        }
    }

    /// Reserves a time for one message, from `earliest` on. Returns `None` if none is free by `latest`.
    pub(super) fn reserve(
        &mut self,
        earliest: Timestamp,
        latest: Timestamp,
    ) -> Option<(Timestamp, Epoch)> {
        let Some(throttle) = self.throttle.as_mut().filter(|known| earliest < known.ends) else {
            return Some((earliest, None));
        };
        if throttle.next > latest {
            return None;
        }
        let at = throttle.next.max(earliest);
        if throttle.is_paused() {
            throttle.next = at.saturating_add(PROBE_INTERVAL);
        } else {
            throttle.level += 1;
            throttle.next = at.saturating_add(resumption_interval(throttle.level));
        }
        Some((at, Some(throttle.since)))
    }

    /// Returns the cause of a next hop's backoff.
    pub(super) fn backoff(&self, next_hop: &str, now: Timestamp) -> Option<String> {
        self.backoffs
            .get(next_hop)
            .filter(|(until, _)| now < *until)
            .map(|(_, cause)| cause.clone())
    }

    pub(super) fn backoff_count(&self, now: Timestamp) -> usize {
        self.backoffs.values().filter(|(until, _)| now < *until).count()
    }

    pub(super) fn back_off(
        &mut self,
        next_hop: &str,
        cause: &str,
        delay: Duration,
        now: Timestamp,
    ) {
        self.backoffs.retain(|_, (until, _)| now < *until);
        if self.backoffs.len() < BACKOFFS_MAX {
            let backoff = (now.saturating_add(delay), cause.chars().take(TEXT_MAX).collect());
            self.backoffs.entry(next_hop.to_owned()).or_insert(backoff);
        }
    }

    /// Ends the backoffs, and makes a probe due.
    pub(super) fn retry(&mut self, now: Timestamp) {
        self.backoffs.clear();
        if let Some(throttle) = self.throttle.as_mut().filter(|known| known.is_paused()) {
            (throttle.since, throttle.next) = (now, now);
        }
    }
}

impl RowValue for ProviderState {
    fn expires(&self) -> Timestamp {
        let backoffs = self.backoffs.values().map(|(until, _)| *until);
        let throttle = self.throttle.as_ref().map(|throttle| throttle.ends);
        backoffs.chain(throttle).max().unwrap_or_default()
    }
}
