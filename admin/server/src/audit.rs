//! Records requests in the audit log.

use std::{
    collections::HashMap,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use futures::future::join_all;
use mailrook_trace::{AuditEntry, AuditLog, AuditOutcome};
use tokio::time::Instant;

use super::{legal_hold_checks::marked_for_audit, peer::Peer, request_handler::AdminError};

/// Time for which similar requests from one caller (a series) share a single audit entry.
const SERIES_INTERVAL: Duration = Duration::from_secs(600);

/// Maximum number of refusals that a node records in [`REFUSAL_INTERVAL`] for one person or token,
/// and for all failed sign-ins together.
pub(super) const REFUSALS_MAX: u32 = 30;
pub(super) const REFUSAL_INTERVAL: Duration = Duration::from_secs(3600);

/// Maximum length of the text that a reply adds to an audit entry.
const DETAIL_BYTES_MAX: usize = 600;

/// Writer of audit entries for requests.
pub(super) struct Auditor {
    log: AuditLog,
    /// Request series that already have an audit entry, each with the time of that entry.
    series: Mutex<HashMap<Series, Instant>>,
    /// Start of the current rate-limit interval and its refusal count, per person or token name.
    refusals: Mutex<HashMap<String, (Instant, u32)>>,
}

/// Originator, command name and subject that the requests of a series have in common.
type Series = (Peer, &'static str, Option<String>);

/// Request that is to be audited.
pub(super) struct AuditedRequest {
    pub(super) name: &'static str,
    pub(super) subject: Option<String>,
    pub(super) is_part_of_series: bool,
}

/// Audit entry of a running request. If this value is dropped, the entry stays without an outcome.
pub(super) struct OpenEntry<'a> {
    auditor: &'a Auditor,
    entry: AuditEntry,
    series: Option<Series>,
}

impl Auditor {
    pub(super) fn new(log: AuditLog) -> Auditor {
        Auditor { log, series: Mutex::default(), refusals: Mutex::default() }
    }

    /// Records the start of a request. Returns `None` if an earlier entry covers it.
    pub(super) async fn begin(
        &self,
        peer: &Peer,
        request: AuditedRequest,
    ) -> Option<OpenEntry<'_>> {
        let AuditedRequest { name, subject, .. } = request;
        let series = (request.is_part_of_series).then(|| (peer.clone(), name, subject.clone()));
        if series.as_ref().is_some_and(|series| self.has_entry(series)) {
            return None;
        }
        Some(OpenEntry {
            auditor: self,
            entry: self.log.begin(peer.actor().await, name, subject),
            series,
        })
    }

    /// Records a failed sign-in or a forbidden request, up to [`REFUSALS_MAX`].
    pub(super) async fn refuse(&self, peer: &Peer, name: &str, subject: Option<String>, why: &str) {
        let why = match self.count_refusal(peer.name().await) {
            ..REFUSALS_MAX => why.to_owned(),
            REFUSALS_MAX => format!("{why} (further refusals are not recorded for up to an hour)"),
            _ => return,
        };
        let entry = self.log.begin(peer.actor().await, name, subject);
        self.log.finish(entry, AuditOutcome::Refused(why)).await;
    }

    fn count_refusal(&self, name: String) -> u32 {
        let mut refusals = self.refusals.lock().unwrap_or_else(PoisonError::into_inner);
        refusals.retain(|_, (since, _)| since.elapsed() < REFUSAL_INTERVAL);
        let (_, count) = refusals.entry(name).or_insert((Instant::now(), 0));
        *count = count.saturating_add(1);
        *count
    }

    fn has_entry(&self, series: &Series) -> bool {
        let known = self.series.lock().unwrap_or_else(PoisonError::into_inner);
        (known.get(series)).is_some_and(|at| at.elapsed() < SERIES_INTERVAL)
    }

    fn add_series(&self, series: Series) {
        let mut known = self.series.lock().unwrap_or_else(PoisonError::into_inner);
        known.retain(|_, at| at.elapsed() < SERIES_INTERVAL);
        known.insert(series, Instant::now());
    }
}

impl OpenEntry<'_> {
    /// Records the request's outcome with texts from its reply. Each text after the first gets an
    /// entry of its own.
    pub(super) async fn finish_with(self, details: Vec<String>, error: Option<&AdminError>) {
        let mut entries = Vec::from_iter((1..details.len()).map(|_| self.duplicate()));
        entries.insert(0, self);
        for (entry, detail) in entries.iter_mut().zip(&details) {
            entry.add_detail(detail);
        }
        let finished = Vec::from_iter(entries.into_iter().map(|entry| entry.finish(error)));
        join_all(finished).await;
    }

    fn duplicate(&self) -> Self {
        let (auditor, of) = (self.auditor, &self.entry);
        let entry = (auditor.log).begin(of.actor.clone(), &of.command, of.subject.clone());
        OpenEntry { auditor, entry, series: None }
    }

    /// Adds text from the reply to the subject of the audit entry.
    fn add_detail(&mut self, detail: &str) {
        let detail = &detail[..detail.floor_char_boundary(DETAIL_BYTES_MAX)];
        let subject = self.entry.subject.get_or_insert_default();
        subject.push_str(&format!(" ({detail})"));
    }

    /// Records the request's outcome. A request series begins only with a request that succeeds.
    pub(super) async fn finish(self, error: Option<&AdminError>) {
        let outcome = match error {
            None => AuditOutcome::Done,
            Some(
                AdminError::Refused(why) | AdminError::Invalid(why) | AdminError::Forbidden(why),
            ) => AuditOutcome::Refused(why.clone()),
            Some(AdminError::LegalHold(why)) => AuditOutcome::Refused(marked_for_audit(why)),
            Some(AdminError::Unavailable(why) | AdminError::Internal(why)) => {
                AuditOutcome::Failed(why.clone())
            }
        };
        if let Some(series) = self.series.filter(|_| error.is_none()) {
            self.auditor.add_series(series);
        }
        self.auditor.log.finish(self.entry, outcome).await;
    }
}
