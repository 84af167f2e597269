//! DNS lookups with a common deadline.

use std::time::Duration;

use mailrook_dns::{
    DnsName, Resolve,
    resolve::{LookupError, LookupResult, QueryType},
};
use tokio::time::{Instant, timeout_at};

/// Resolver with a deadline.
#[derive(Clone, Copy)]
pub(crate) struct TimedResolver<'a> {
    dns: &'a dyn Resolve,
    deadline: Instant,
}

impl<'a> TimedResolver<'a> {
    pub(crate) fn new(dns: &'a dyn Resolve, deadline: Instant) -> TimedResolver<'a> {
        TimedResolver { dns, deadline }
    }

    /// Returns a copy of the resolver with an earlier deadline.
    pub(crate) fn with_time_limit(self, time: Duration) -> TimedResolver<'a> {
        let deadline = self.deadline.min(Instant::now() + time);
        TimedResolver { deadline, ..self }
    }

    /// Like [`Resolve::lookup`]. Fails with a timeout at the deadline.
    pub(crate) async fn lookup(&self, name: &DnsName, kind: QueryType) -> LookupResult {
        timeout_at(self.deadline, self.dns.lookup(name, kind))
            .await
            .unwrap_or(Err(LookupError::Timeout))
    }
}
