//! Lease that lets only one node at a time order certificates.

use std::{
    future::Future,
    time::{Duration, Instant},
};

use crate::{SharedState, StateError, record::LEASE};

/// A lease held by this node. It expires if dropped without [`Lease::release`].
pub(crate) struct Lease<'a> {
    state: &'a dyn SharedState,
    holder: Vec<u8>,
    lifetime: Duration,
}

impl<'a> Lease<'a> {
    /// Acquires the lease; `None` if another node holds it.
    pub(crate) async fn take(
        state: &'a dyn SharedState,
        lifetime: Duration,
    ) -> Result<Option<Lease<'a>>, StateError> {
        let holder = rand::random::<[u8; 16]>().to_vec();
        let taken = state.replace(LEASE, None, holder.clone(), lifetime).await?;
        Ok(taken.then_some(Lease {
            state,
            holder,
            lifetime,
        }))
    }

    /// Runs `work` while renewing the lease. Cancels it and returns `None` if the lease is lost.
    pub(crate) async fn hold<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            done = work => Some(done),
            () = self.renew_until_lost() => None,
        }
    }

    async fn renew_until_lost(&self) {
        let mut renewed = Instant::now();
        // Give up well before another node can acquire the lease.
        while renewed.elapsed() < self.lifetime * 2 / 3 {
            tokio::time::sleep(self.lifetime / 4).await;
            let asked = Instant::now();
            let own = || self.holder.clone();
            let renewal = self.state.replace(LEASE, Some(own()), own(), self.lifetime);
            match tokio::time::timeout(self.lifetime / 4, renewal).await {
                Ok(Ok(true)) => renewed = asked,
                Ok(Ok(false)) => return,
                Ok(Err(_)) | Err(_) => {}
            }
        }
    }

    /// Releases the lease, so that other nodes need not wait for it to expire.
    pub(crate) async fn release(self) {
        let own = Some(self.holder.clone());
        // If this fails, the lease expires.
        let _ = (self.state)
            .replace(LEASE, own, Vec::new(), Duration::ZERO)
            .await;
    }
}
