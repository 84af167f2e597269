//! Renewals ahead of schedule: on an administrator's request, or on the CA's advice.

use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use mailrook_types::{Domain, Timestamp};
use tracing::{info, warn};

use super::{CertificateManager, WantedCertificate, seconds};
use crate::{
    StateError,
    http_client::AuthorityClient,
    record::{CertificateRecord, RenewalRequest},
    renewal_info, schedule,
};

/// Bounds on the interval between ARI queries that a CA can request (RFC 9773 §4.3.2).
const QUERY_INTERVAL: (Duration, Duration) = (Duration::from_secs(60), Duration::from_secs(86_400));
/// Maximum ARI queries per pass of the renewal loop, so that a site with many domains still orders
/// its certificates in time.
const QUERIES_PER_PASS: usize = 16;

/// Result of a request to renew certificates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RenewalOutcome {
    /// Certificates that the request marked as due for renewal.
    pub requested: Vec<String>,
    /// Certificates that cannot be renewed now, each with the reason.
    pub refused: Vec<(String, String)>,
    /// True if this node has no challenge listener, so that another node must place the order.
    pub needs_other_node: bool,
}

/// State of a certificate's ARI queries at this node.
#[derive(Clone)]
pub(super) struct RenewalInfoQuery {
    next: Instant,
    /// Number of consecutive failures, and the last error.
    pub failure: Option<(u32, String)>,
}

impl CertificateManager {
    /// Marks one or all of this node's certificates as due now. They are ordered from this node's
    /// CA.
    ///
    /// # Errors
    /// Fails if the shared state is unreachable.
    pub fn renew<'a>(
        &'a self,
        name: Option<&'a Domain>,
        new_key: bool,
    ) -> BoxFuture<'a, Result<RenewalOutcome, StateError>> {
        Box::pin(self.renew_unboxed(name, new_key))
    }

    async fn renew_unboxed(
        &self,
        name: Option<&Domain>,
        new_key: bool,
    ) -> Result<RenewalOutcome, StateError> {
        self.refresh().await?;
        let mut outcome = RenewalOutcome {
            needs_other_node: self.settings.challenges.is_empty(),
            ..RenewalOutcome::default()
        };
        let (directory, now) = (&self.settings.acme.directory, Timestamp::now());
        for wanted in self.host.wanted().await {
            let id = wanted.id.as_str();
            let record = self.known.lock().records.get(id).cloned();
            let is_selected = match name {
                Some(name) => wanted.names.contains(name),
                None => !wanted.names.is_empty(),
            };
            if !is_selected || wanted.only_if_led_here && record.is_none() {
                continue;
            }
            if let Some(reason) = refusal(&record.unwrap_or_default(), directory, now) {
                outcome.refused.push((id.to_owned(), reason));
                continue;
            }
            self.change_record(id, |record| {
                // Keep a pending key replacement, because the old key may have leaked.
                let is_pending = (record.request.as_ref()).is_some_and(|earlier| earlier.new_key);
                record.request = Some(RenewalRequest {
                    id: rand::random(),
                    directory: directory.clone(),
                    new_key: new_key || is_pending,
                });
                record.clear_backoff();
            })
            .await?;
            self.lookups.lock().remove(&wanted.id);
            outcome.requested.push(id.to_owned());
        }
        self.wake.notify_one();
        Ok(outcome)
    }

    /// Moves renewals earlier if the CA advises it, as it does before a revocation.
    pub(super) async fn follow_renewal_info(
        &self,
        wanted: &[WantedCertificate],
    ) -> Result<(), StateError> {
        let now = Instant::now();
        let due: Vec<&str> = {
            let (known, queries) = (self.known.lock(), self.renewal_queries.lock());
            let ids = wanted.iter().map(|wanted| wanted.id.as_str());
            ids.filter(|id| known.issued.contains_key(*id))
                .filter(|id| queries.get(*id).is_none_or(|query| query.next <= now))
                .take(QUERIES_PER_PASS)
                .collect()
        };
        for id in due {
            let result = self.query_renewal_info(id).await?;
            let interval = self.settings.timing.renewal_info;
            let mut queries = self.renewal_queries.lock();
            let query = match &result {
                Ok(retry_after) => RenewalInfoQuery {
                    next: now
                        + retry_after.map_or(interval, |after| {
                            after.clamp(QUERY_INTERVAL.0, QUERY_INTERVAL.1)
                        }),
                    failure: None,
                },
                Err(error) => {
                    warn!(certificate = id, error, "cannot get renewal information");
                    let earlier = queries.get(id).and_then(|query| query.failure.as_ref());
                    RenewalInfoQuery {
                        next: now + interval,
                        failure: Some((earlier.map_or(1, |(count, _)| count + 1), error.clone())),
                    }
                }
            };
            queries.insert(id.to_owned(), query);
            if result.is_err() {
                // The CA may be down, and each query would wait for its timeout.
                break;
            }
        }
        Ok(())
    }

    /// Queries ARI for a certificate. Returns the CA's `Retry-After`, or the error of the query.
    async fn query_renewal_info(
        &self,
        id: &str,
    ) -> Result<Result<Option<Duration>, String>, StateError> {
        let settings = &self.settings;
        let current = {
            let known = self.known.lock();
            let facts = known.records.get(id).and_then(|record| record.issued.clone());
            facts.zip(known.issued.get(id).cloned())
        };
        let Some((facts, (digest, certificate))) = current else {
            return Ok(Ok(None));
        };
        // RFC 9773 §4.3: no queries for expired certificates.
        let is_eligible = facts.directory == settings.acme.directory
            && Timestamp::now().as_secs() < facts.expires;
        let leaf = certificate.chain(None).first().filter(|_| is_eligible);
        let Some(identifier) = leaf.and_then(|leaf| renewal_info::identifier(leaf)) else {
            return Ok(Ok(None));
        };
        let http = AuthorityClient::new(&settings.roots);
        let fetched = renewal_info::fetch(&http, &settings.acme.directory, &identifier).await;
        let (window, retry_after) = match fetched {
            Ok(Some(info)) => info,
            Ok(None) => return Ok(Ok(None)),
            Err(error) => return Ok(Err(error)),
        };
        // A CA that reports every new certificate as overdue must not cause an ordering loop.
        let valid_from = certificate.expiries().first().map(|one| one.valid_from);
        let earliest = seconds(valid_from.unwrap_or_default() + settings.timing.renewal_info);
        let advised = rand::random_range(window.start..=window.end).max(earliest);
        if window.end.max(earliest) < facts.renewal {
            let at = Timestamp::from_secs(advised).rfc3339();
            info!(certificate = id, at, "the CA advises an earlier renewal");
            self.change_record(id, |record| {
                if let Some(facts) = record.issued.as_mut().filter(|facts| facts.digest == digest) {
                    facts.renewal = facts.renewal.min(advised);
                }
            })
            .await?;
            self.wake.notify_one();
        }
        Ok(Ok(retry_after))
    }
}

/// Reason why a certificate cannot be ordered now.
fn refusal(record: &CertificateRecord, directory: &str, now: Timestamp) -> Option<String> {
    if schedule::is_protected(record, directory, now) {
        return Some("a staging certificate would replace a trusted one".to_owned());
    }
    let failure = record.failure_at(directory)?;
    (now.as_secs() < failure.not_before).then(|| {
        let until = Timestamp::from_secs(failure.not_before).rfc3339();
        format!("the CA refuses orders until {until}: {}", failure.reason)
    })
}
