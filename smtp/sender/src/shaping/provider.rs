//! State of a provider for one source address. All its mail, and each narrower scope, is healthy,
//! paused, or resuming at a growing rate.

use std::{collections::BTreeMap, time::Duration};

use mailrook_types::{Domain, Timestamp};
use serde::{Deserialize, Serialize};

use super::{
    scope::{MailTraits, PauseScope, Subject},
    shared_row::RowValue,
};
use crate::DeliveryDiagnostic;

/// Number of times that failed probes double the pause: from 1 minute to 16 by default.
const DOUBLINGS_MAX: u32 = 4;

/// Time after a probe without a verdict, such as one to a greylisted mailbox, until the next.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);

/// Number of recipient domains that are remembered as probed.
const PROBED_MAX: usize = 8;

/// Head start of a domain over the one that was probed after it. It covers the poll of a shard.
const PROBE_HEAD_START: Duration = Duration::from_secs(2);

/// Maximum number of narrow pauses per provider, which bounds the row.
const NARROW_MAX: usize = 64;

/// Time for which a refused login is reported. Deferred mail renews the report.
const LOGIN_REFUSAL_LIFETIME: Duration = Duration::from_secs(3_600);

/// Time for which a node's request for a connection is valid.
const REQUEST_LIFETIME: Duration = Duration::from_secs(10);

/// Time for which the rate stays limited after a pause.
const RESUMPTION: Duration = Duration::from_secs(600);

/// Number of messages that raise the rate by one per second. Under load it doubles in 14 seconds.
const MESSAGES_PER_STEP: u64 = 20;

/// Maximum number of next hops in backoff per provider, which bounds the row.
const BACKOFFS_MAX: usize = 32;

/// Maximum length of a stored diagnostic, in characters.
const TEXT_MAX: usize = 300;

/// Identifies the latest pause that applies to a job, so that the results of earlier attempts do not
/// change it. `None` if there is none.
pub(crate) type Epoch = Option<Timestamp>;

/// Stored as JSON. Release 0.4.0 knows only `throttle` and `backoffs`: it ignores the other fields,
/// and drops them when it writes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ProviderState {
    /// Pause of all mail.
    throttle: Option<Throttle>,
    /// End and cause of the backoff, by next hop.
    backoffs: BTreeMap<String, (Timestamp, String)>,
    /// Pauses of any other scope.
    narrow: Vec<Throttle>,
    /// End of the report, and the reply.
    login_refusal: Option<(Timestamp, String)>,
    /// Time at which a node was last refused its only connection to the relay host.
    pub(super) connection_request: Option<Timestamp>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Throttle {
    pub(super) since: Timestamp,
    ends: Timestamp,
    /// Number of pauses since the last successful probe.
    pauses: u32,
    /// Earliest time of the next message.
    pub(super) next: Timestamp,
    /// Determines the rate. Each message raises it by one, and each pause halves it.
    pub(super) level: u64,
    pub(super) reply: String,
    #[serde(default)]
    pub(super) scope: PauseScope,
    /// Recipient domains that were tried during the pause, the latest last.
    #[serde(default)]
    probed: Vec<Domain>,
}

/// Time between two messages during a resumption.
pub(super) fn resumption_interval(level: u64) -> Duration {
    Duration::from_millis((1_000 * MESSAGES_PER_STEP).div_ceil(MESSAGES_PER_STEP + level))
}

impl Throttle {
    pub(super) fn is_paused(&self) -> bool {
        self.pauses > 0
    }

    /// Time by which a job lets others go first, so that probes rotate among recipient domains.
    pub(super) fn probe_delay(&self, mail: &MailTraits) -> Duration {
        let position = self.probed.iter().position(|domain| *domain == mail.destination);
        PROBE_HEAD_START * position.map_or(0, |position| position as u32 + 1)
    }

    /// Earliest time of a job.
    pub(super) fn next_for(&self, mail: &MailTraits) -> Timestamp {
        self.next.saturating_add(self.probe_delay(mail))
    }

    fn note_probe(&mut self, mail: &MailTraits) {
        self.probed.retain(|domain| *domain != mail.destination);
        self.probed.push(mail.destination.clone());
        self.probed.drain(..self.probed.len().saturating_sub(PROBED_MAX));
    }
}

impl ProviderState {
    /// Lists the pauses and resumptions that have not ended, the wide one first.
    pub(super) fn live(&self, now: Timestamp) -> impl Iterator<Item = &Throttle> {
        self.throttle.iter().chain(&self.narrow).filter(move |throttle| now < throttle.ends)
    }

    /// Lists those that a job must wait for.
    pub(super) fn throttles(&self, mail: &MailTraits, now: Timestamp) -> Vec<&Throttle> {
        let withheld = self.withheld(mail, now);
        let is_withheld = |throttle: &Throttle| withheld.iter().any(|(_, by)| *by == throttle);
        self.live(now).filter(|one| one.scope.covers(mail) && !is_withheld(one)).collect()
    }

    /// Lists the recipients whose mailbox is paused, by index, if the job can go on without them.
    pub(super) fn withheld(&self, mail: &MailTraits, now: Timestamp) -> Vec<(usize, &Throttle)> {
        let pause_of = |mailbox: &String| {
            let is_own = |subject: &_| matches!(subject, Subject::Mailbox(own) if own == mailbox);
            self.live(now).find(|one| one.is_paused() && is_own(&one.scope.subject))
        };
        let pauses = mail.mailboxes.iter().map(pause_of).enumerate();
        let paused: Vec<_> = pauses.filter_map(|(at, pause)| Some((at, pause?))).collect();
        if paused.len() < mail.mailboxes.len() { paused } else { Vec::new() }
    }

    pub(super) fn epoch(&self, mail: &MailTraits, now: Timestamp) -> Epoch {
        self.throttles(mail, now).iter().map(|throttle| throttle.since).max()
    }

    /// Records a limit in reply to an attempt that began in `epoch`. Returns true for a new pause.
    pub(super) fn pause(
        &mut self,
        epoch: Epoch,
        scope: &PauseScope,
        mail: &MailTraits,
        status: &DeliveryDiagnostic,
        first: Duration,
        now: Timestamp,
    ) -> bool {
        let (pauses, level, probed) = match self.live(now).find(|known| known.scope == *scope) {
            Some(known) if Some(known.since) > epoch => return false,
            Some(known) => (known.pauses, known.level / 2, known.probed.clone()),
            None => (0, 0, Vec::new()),
        };
        // A domain's preferred host may be back at any time, and has not asked for a pause.
        let doublings = if scope.destination.is_some() { 0 } else { pauses.min(DOUBLINGS_MAX) };
        let next = now.saturating_add(first * 2_u32.pow(doublings));
        let mut throttle = Throttle {
            since: self.new_epoch(now),
            ends: next.saturating_add(RESUMPTION),
            pauses: pauses.saturating_add(1),
            next,
            level,
            reply: status.reply.as_deref().unwrap_or_default().chars().take(TEXT_MAX).collect(),
            scope: scope.clone(),
            probed,
        };
        throttle.note_probe(mail);
        if scope.is_wide() {
            self.throttle = Some(throttle);
            return true;
        }
        self.narrow.retain(|known| now < known.ends && known.scope != *scope);
        // The pause that spares the provider least makes room.
        self.narrow.sort_by_key(|one| (one.is_paused(), !one.scope.is_individual(), one.since));
        self.narrow.drain(..self.narrow.len().saturating_sub(NARROW_MAX - 1));
        self.narrow.push(throttle);
        true
    }

    /// Records that a probe of `epoch` was accepted. Returns the scopes that resume.
    pub(super) fn resume(
        &mut self,
        epoch: Epoch,
        is_cleared: impl Fn(&PauseScope) -> bool,
        now: Timestamp,
    ) -> Vec<PauseScope> {
        let probed = self.all_mut().filter(|one| one.is_paused() && Some(one.since) <= epoch);
        let resume = |throttle: &mut Throttle| {
            throttle.pauses = 0;
            throttle.probed.clear();
            throttle.next = now.saturating_add(resumption_interval(throttle.level));
            throttle.ends = now.saturating_add(RESUMPTION);
            throttle.scope.clone()
        };
        probed.filter(|one| now < one.ends && is_cleared(&one.scope)).map(resume).collect()
    }

    /// Reserves a time for a job in all its scopes, from `earliest` on. Returns `None` if none is
    /// free by `latest`, so a job that one pause holds never takes the probe of another.
    pub(super) fn reserve(
        &mut self,
        mail: &MailTraits,
        earliest: Timestamp,
        latest: Timestamp,
    ) -> Option<(Timestamp, Epoch)> {
        let throttles = self.throttles(mail, earliest);
        let next = throttles.iter().map(|throttle| throttle.next_for(mail)).max();
        if next > Some(latest) {
            return None;
        }
        let scopes: Vec<_> = throttles.iter().map(|throttle| throttle.scope.clone()).collect();
        let at = next.unwrap_or(earliest).max(earliest);
        for throttle in self.all_mut().filter(|throttle| scopes.contains(&throttle.scope)) {
            if throttle.is_paused() {
                throttle.next = at.saturating_add(PROBE_INTERVAL);
                throttle.note_probe(mail);
            } else {
                throttle.level += 1;
                throttle.next = at.saturating_add(resumption_interval(throttle.level));
            }
        }
        Some((at, self.epoch(mail, earliest)))
    }

    /// Returns the reply with which the host refuses the login.
    pub(super) fn login_refusal(&self, now: Timestamp) -> Option<&str> {
        self.login_refusal.as_ref().filter(|(until, _)| now < *until).map(|(_, reply)| &**reply)
    }

    /// Records the reply to a refused login, or that one was accepted. A repeated refusal changes
    /// nothing until the report is half over.
    pub(super) fn record_login(&mut self, reply: Option<&str>, now: Timestamp) {
        let renew_by = now.saturating_add(LOGIN_REFUSAL_LIFETIME / 2);
        if reply.is_none() || self.login_refusal(renew_by).is_none() {
            let until = now.saturating_add(LOGIN_REFUSAL_LIFETIME);
            self.login_refusal = reply.map(|reply| (until, reply.chars().take(TEXT_MAX).collect()));
        }
    }

    pub(super) fn connection_request(&self, now: Timestamp) -> Option<Timestamp> {
        self.connection_request.filter(|at| now < at.saturating_add(REQUEST_LIFETIME))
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

    /// Ends the backoffs and the report of a refused login, and makes all probes due.
    pub(super) fn retry(&mut self, now: Timestamp) {
        self.backoffs.clear();
        self.login_refusal = None;
        let since = self.new_epoch(now);
        for throttle in self.all_mut().filter(|known| known.is_paused()) {
            (throttle.since, throttle.next) = (since, now);
        }
    }

    /// Returns a time after the start of every pause, whatever the clocks of the other nodes say.
    fn new_epoch(&self, now: Timestamp) -> Timestamp {
        self.live(now).map(|known| Timestamp(known.since.0 + 1)).fold(now, Timestamp::max)
    }

    fn all_mut(&mut self) -> impl Iterator<Item = &mut Throttle> {
        self.throttle.iter_mut().chain(&mut self.narrow)
    }
}

impl RowValue for ProviderState {
    fn expires(&self) -> Timestamp {
        let reports = self.backoffs.values().chain(&self.login_refusal).map(|(until, _)| *until);
        let throttles = self.throttle.iter().chain(&self.narrow).map(|throttle| throttle.ends);
        let request = self.connection_request.map(|at| at.expires());
        reports.chain(throttles).chain(request).max().unwrap_or_default()
    }
}
