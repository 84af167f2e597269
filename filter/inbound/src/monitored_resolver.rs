//! Resolver wrapper that detects DNS outages.
//!
//! During an outage, every message would wait for the full lookup timeout, so the timeout is
//! shortened while one lasts. All queries are still sent, and any answer ends the outage
//! immediately. A sender whose names never resolve therefore does not affect other senders, whose
//! lookups take tens of milliseconds.

use std::{sync::Arc, task::Poll, time::Duration};

use futures::{future::BoxFuture, poll};
use mailrook_dns::{
    DnsName, Resolve,
    resolve::{LookupError, LookupResult, QueryType},
};
use parking_lot::Mutex;
use tokio::time::Instant;

/// Total timeout for all DNS queries of a message. A lost query is retransmitted after 3 seconds.
pub(crate) const LOOKUP_TIMEOUT: Duration = Duration::from_secs(4);

/// Total DNS timeout during an outage.
pub(crate) const LOOKUP_TIMEOUT_DURING_OUTAGE: Duration = Duration::from_millis(500);

/// Minimum wait for a query to count as unanswered. An earlier cancellation may only mean that the
/// client disconnected.
const COUNTED_WAIT_MIN: Duration = Duration::from_millis(400);

/// Time since the first unanswered query after which an outage is assumed.
const OUTAGE_AFTER: Duration = Duration::from_secs(3);

/// Time without queries after which an outage expires.
const OUTAGE_LIFETIME: Duration = Duration::from_secs(60);

/// Resolver that tracks whether queries are answered.
pub(crate) struct MonitoredResolver {
    dns: Arc<dyn Resolve>,
    health: Mutex<ResolverHealth>,
}

#[derive(Clone, Copy, Default)]
struct ResolverHealth {
    /// Time of the last answer.
    answered: Option<Instant>,
    outage: Option<Outage>,
}

/// DNS outage: a period in which no query has been answered.
#[derive(Clone, Copy)]
struct Outage {
    first_asked: Instant,
    last_given_up: Instant,
}

/// Query in progress. Dropping it counts as cancelling the query.
struct PendingLookup<'a> {
    health: &'a Mutex<ResolverHealth>,
    asked_at: Instant,
    is_answered: bool,
}

impl MonitoredResolver {
    pub(crate) fn new(dns: Arc<dyn Resolve>) -> MonitoredResolver {
        MonitoredResolver { dns, health: Mutex::default() }
    }

    /// Returns the current DNS lookup timeout.
    pub(crate) fn lookup_timeout(&self) -> Duration {
        let is_silent = self.health.lock().outage.is_some_and(|silence| {
            silence.first_asked.elapsed() >= OUTAGE_AFTER
                && silence.last_given_up.elapsed() < OUTAGE_LIFETIME
        });
        match is_silent {
            true => LOOKUP_TIMEOUT_DURING_OUTAGE,
            false => LOOKUP_TIMEOUT,
        }
    }
}

impl Resolve for MonitoredResolver {
    fn lookup<'a>(&'a self, name: &'a DnsName, kind: QueryType) -> BoxFuture<'a, LookupResult> {
        Box::pin(async move {
            let mut lookup = self.dns.lookup(name, kind);
            // An immediate answer came from the cache and says nothing about the name servers.
            if let Poll::Ready(known) = poll!(&mut lookup) {
                return known;
            }
            let mut question = PendingLookup {
                health: &self.health,
                asked_at: Instant::now(),
                is_answered: false,
            };
            let answer = lookup.await;
            question.is_answered =
                !matches!(answer, Err(LookupError::Timeout | LookupError::Unavailable(_)));
            answer
        })
    }
}

impl Drop for PendingLookup<'_> {
    fn drop(&mut self) {
        let now = Instant::now();
        let mut health = self.health.lock();
        // If other queries were answered meanwhile, only this name is failing, and it must not
        // affect others.
        let is_of_name = health.answered.is_some_and(|answered| answered > self.asked_at);
        if self.is_answered {
            *health = ResolverHealth { answered: Some(now), outage: None };
        } else if now.duration_since(self.asked_at) >= COUNTED_WAIT_MIN && !is_of_name {
            let old = health.outage;
            let recent = old.filter(|old| now - old.last_given_up < OUTAGE_LIFETIME);
            health.outage = Some(Outage {
                first_asked: recent.map_or(self.asked_at, |old| old.first_asked.min(self.asked_at)),
                last_given_up: now,
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use mailrook_test_dns::FakeResolver;
    use tokio::time::{sleep, timeout};

    use super::*;
    use crate::tests::rig::Quiet;

    #[tokio::test(start_paused = true)]
    async fn silence_is_remembered_until_somebody_answers() {
        let quiet = Quiet::new(Arc::new(FakeResolver::new()));
        let watched = MonitoredResolver::new(Arc::clone(&quiet) as _);
        let name = DnsName::parse("a.test").unwrap();
        let ask = async |time_limit| timeout(time_limit, watched.lookup(&name, QueryType::A)).await;
        *quiet.silent.lock() = Some("");
        // Its client has gone.
        assert!(ask(Duration::from_millis(10)).await.is_err());
        sleep(LOOKUP_TIMEOUT).await;
        assert_eq!(watched.lookup_timeout(), LOOKUP_TIMEOUT);
        assert!(ask(LOOKUP_TIMEOUT).await.is_err());
        assert_eq!(watched.lookup_timeout(), LOOKUP_TIMEOUT_DURING_OUTAGE);
        assert!(ask(LOOKUP_TIMEOUT_DURING_OUTAGE).await.is_err());
        assert_eq!(watched.lookup_timeout(), LOOKUP_TIMEOUT_DURING_OUTAGE);
        // "No such name" is an answer, too.
        *quiet.silent.lock() = None;
        assert!(ask(LOOKUP_TIMEOUT_DURING_OUTAGE).await.is_ok());
        assert_eq!(watched.lookup_timeout(), LOOKUP_TIMEOUT);
        *quiet.silent.lock() = Some("");
        assert!(ask(LOOKUP_TIMEOUT).await.is_err());
        sleep(OUTAGE_LIFETIME).await;
        assert_eq!(watched.lookup_timeout(), LOOKUP_TIMEOUT);
    }

    #[tokio::test(start_paused = true)]
    async fn a_name_that_nobody_answers_for_is_no_silence() {
        let quiet = Quiet::new(Arc::new(FakeResolver::new()));
        let watched = MonitoredResolver::new(Arc::clone(&quiet) as _);
        *quiet.silent.lock() = Some("gone.test");
        let [gone, other] = ["gone.test", "a.test"].map(|name| DnsName::parse(name).unwrap());
        let ask = timeout(LOOKUP_TIMEOUT, watched.lookup(&gone, QueryType::A));
        let (unanswered, ()) = futures::join!(ask, async {
            sleep(Duration::from_secs(1)).await;
            let _ = watched.lookup(&other, QueryType::A).await;
        });
        assert!(unanswered.is_err());
        assert_eq!(watched.lookup_timeout(), LOOKUP_TIMEOUT);
    }
}
