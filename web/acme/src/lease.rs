//! Lease that lets only one node at a time order certificates.

use std::time::Duration;

use mailrook_supervisor::lease::{Expiry, Lease, LeaseStore, LeaseTerms, Token};

use crate::{SharedState, StateError, record::LEASE};

/// Entry of the shared state that stores the lease.
pub(crate) struct LeaseEntry<'a>(&'a dyn SharedState);

/// Creates a view of the lease under a new random holder ID.
pub(crate) fn ordering_lease(
    state: &dyn SharedState,
    duration: Duration,
) -> Lease<LeaseEntry<'_>, Token> {
    let terms = LeaseTerms {
        duration,
        renew_interval: duration / 4,
        // Leaves time for three attempts to renew.
        stop_after: Some(duration * 5 / 6),
        expiry: Expiry::Stored,
    };
    let holder = Token(rand::random::<[u8; 16]>().to_vec());
    Lease::new(LeaseEntry(state), holder, terms)
}

impl LeaseStore for LeaseEntry<'_> {
    type Error = StateError;

    async fn read(&self) -> Result<Option<Vec<u8>>, StateError> {
        self.0.get(LEASE).await
    }

    async fn compare_and_put(
        &self,
        expected: Option<Vec<u8>>,
        value: Vec<u8>,
        lifetime: Option<Duration>,
    ) -> Result<Result<(), Option<Vec<u8>>>, StateError> {
        let lifetime = lifetime.expect("a lease with stored expiry always has a lifetime");
        match self.0.replace(LEASE, expected, value, lifetime).await? {
            true => Ok(Ok(())),
            false => self.read().await.map(Err),
        }
    }
}
