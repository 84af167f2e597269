//! A lease that lets one node at a time do a job.
//!
//! A lease is one stored value, and every write of it is a compare-and-put. The rule of expiry:
//!
//! - Another node may take the lease [`LeaseTerms::duration`] after the holder's last write.
//! - The holder stops [`LeaseTerms::stop_after`] after it *began* its last successful write, by its
//!   monotonic clock. A renewal that is slow, hangs or loses its reply therefore gains no time.
//!
//! A process can be suspended between checking its deadline and acting. Work that must never
//! overlap also needs a fence at the place where it writes.
//!
//! This module knows no store and reads no wall clock.

use std::time::Duration;

use tokio::time::{Instant, sleep_until, timeout_at};

/// Maximum attempts to release a lease. A conflict comes from a renewal that was still in flight.
const RELEASE_ATTEMPTS_MAX: usize = 4;

/// One node's view of a lease.
pub struct Lease<S, F> {
    store: S,
    format: F,
    terms: LeaseTerms,
    /// Value that this node last read or wrote.
    value: Option<Vec<u8>>,
    /// Time at which this node first saw `value`.
    seen_at: Instant,
    /// Time at which this node began its last successful write.
    renewed_at: Instant,
}

/// Timing of a lease. `duration` and `expiry` must be the same in all versions of the program.
#[derive(Clone, Copy, Debug)]
pub struct LeaseTerms {
    /// Time without a renewal after which another node may take the lease.
    pub duration: Duration,
    /// Time from the start of one renewal to the start of the next.
    pub renew_interval: Duration,
    /// Time without a renewal after which the holder stops; less than `duration`. `None` is for
    /// fenced work, which continues through an outage until another holder is seen.
    pub stop_after: Option<Duration>,
    /// Clock that measures `duration`.
    pub expiry: Expiry,
}

/// Clock that measures the duration of a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiry {
    /// The monotonic clock of a contender, which must see the same value for the whole duration.
    /// Clock steps have no effect. Every renewal must write a different value.
    Observed,
    /// The clock of the store, which removes the value. Suits a contender that tries only once. A
    /// clock step of more than `duration - stop_after` can free the lease before its holder stops.
    Stored,
}

/// Holder that a stored value names. Its lease may have expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseHolder {
    /// The lease is free.
    Nobody,
    /// This node, which may take the lease again at once.
    ThisNode,
    /// Another node.
    Other,
}

/// Stored form of a lease, which may also carry the job's status.
pub trait LeaseFormat {
    /// Returns the holder that `value` names.
    fn holder(&self, value: &[u8]) -> LeaseHolder;

    /// Returns the value that replaces `current` and names this node as the holder.
    fn claim(&self, current: Option<&[u8]>) -> Vec<u8>;
}

/// Format for [`Expiry::Stored`] whose value is a unique ID of the holder.
pub struct Token(pub Vec<u8>);

/// Storage of one lease.
pub trait LeaseStore {
    /// Failure of a call. A write may have taken effect nevertheless.
    type Error;

    /// Reads the value.
    fn read(&self) -> impl Future<Output = Result<Option<Vec<u8>>, Self::Error>> + Send;

    /// Stores `value` for `lifetime` if the current value is `expected`; otherwise returns the
    /// current value. A lifetime of zero removes the value.
    fn compare_and_put(
        &self,
        expected: Option<Vec<u8>>,
        value: Vec<u8>,
        lifetime: Option<Duration>,
    ) -> impl Future<Output = Result<Result<(), Option<Vec<u8>>>, Self::Error>> + Send;
}

impl<S: LeaseStore, F: LeaseFormat> Lease<S, F> {
    /// Creates a view that assumes an absent value, until the first read or write.
    ///
    /// # Panics
    /// Panics if the terms let the holder work for as long as the lease lasts, or longer.
    pub fn new(store: S, format: F, terms: LeaseTerms) -> Self {
        let stops_in_time = terms.stop_after.is_none_or(|stop| stop < terms.duration);
        assert!(stops_in_time, "a holder must stop before its lease expires");
        let now = Instant::now();
        Self { store, format, terms, value: None, seen_at: now, renewed_at: now }
    }

    /// Returns the value that this node last read or wrote.
    pub fn value(&self) -> Option<&[u8]> {
        self.value.as_deref()
    }

    /// Returns the holder according to [`Lease::value`].
    pub fn holder(&self) -> LeaseHolder {
        (self.value()).map_or(LeaseHolder::Nobody, |value| self.format.holder(value))
    }

    /// Returns the time at which the holder must stop unless it renews the lease; `None` for fenced
    /// work. Meaningful once the lease is acquired.
    pub fn deadline(&self) -> Option<Instant> {
        self.terms.stop_after.map(|stop| self.renewed_at + stop)
    }

    /// Reads the stored value. A contender calls this before each [`Lease::try_acquire`].
    pub async fn refresh(&mut self) -> Result<(), S::Error> {
        let value = self.store.read().await?;
        self.observe(value);
        Ok(())
    }

    /// Takes the lease if it is free, expired or this node's, and unchanged since it was last seen.
    pub async fn try_acquire(&mut self) -> Result<bool, S::Error> {
        let has_expired =
            self.terms.expiry == Expiry::Observed && self.seen_at.elapsed() >= self.terms.duration;
        if self.holder() == LeaseHolder::Other && !has_expired {
            return Ok(false);
        }
        self.claim().await
    }

    /// Renews the lease once. Returns true if that has moved the [`Lease::deadline`].
    pub async fn renew(&mut self) -> Result<bool, S::Error> {
        Ok(self.holder() == LeaseHolder::ThisNode && self.claim().await?)
    }

    /// Renews an acquired lease until it is lost or the deadline passes. The caller runs its work
    /// concurrently, and cancels it when this returns.
    pub async fn hold(&mut self) {
        let mut renew_at = Instant::now() + self.terms.renew_interval;
        while self.holder() == LeaseHolder::ThisNode {
            let deadline = self.deadline();
            let renewal = async {
                sleep_until(renew_at).await;
                // A renewal that fails slowly must leave time for another attempt.
                renew_at = Instant::now() + self.terms.renew_interval;
                // The next round retries after an error, and after the conflict that follows a lost
                // reply.
                let _ = self.renew().await;
            };
            match deadline {
                Some(deadline) => {
                    if timeout_at(deadline, renewal).await.is_err() {
                        return;
                    }
                }
                None => renewal.await,
            }
        }
    }

    /// Removes the value if this node is the holder. After an error, the lease expires.
    pub async fn release(&mut self) -> Result<(), S::Error> {
        self.vacate(|_| Vec::new(), Some(Duration::ZERO)).await
    }

    /// Like [`Lease::release`], but stores the value that `vacant` derives from the current one.
    pub async fn release_as(
        &mut self,
        vacant: impl Fn(Option<&[u8]>) -> Vec<u8>,
    ) -> Result<(), S::Error> {
        self.vacate(vacant, self.lifetime()).await
    }

    async fn vacate(
        &mut self,
        vacant: impl Fn(Option<&[u8]>) -> Vec<u8>,
        lifetime: Option<Duration>,
    ) -> Result<(), S::Error> {
        for _ in 0..RELEASE_ATTEMPTS_MAX {
            if self.holder() != LeaseHolder::ThisNode {
                break;
            }
            let value = vacant(self.value());
            self.write(value, lifetime).await?;
        }
        Ok(())
    }

    async fn claim(&mut self) -> Result<bool, S::Error> {
        let began = Instant::now();
        let value = self.format.claim(self.value());
        let is_written = self.write(value, self.lifetime()).await?;
        if is_written {
            self.renewed_at = began;
        }
        Ok(is_written)
    }

    async fn write(
        &mut self,
        value: Vec<u8>,
        lifetime: Option<Duration>,
    ) -> Result<bool, S::Error> {
        let swap = (self.store).compare_and_put(self.value.clone(), value.clone(), lifetime);
        let swapped = swap.await?;
        let is_written = swapped.is_ok();
        self.observe(match swapped {
            Ok(()) => (lifetime != Some(Duration::ZERO)).then_some(value),
            Err(found) => found,
        });
        Ok(is_written)
    }

    fn lifetime(&self) -> Option<Duration> {
        (self.terms.expiry == Expiry::Stored).then_some(self.terms.duration)
    }

    fn observe(&mut self, value: Option<Vec<u8>>) {
        if value != self.value {
            (self.value, self.seen_at) = (value, Instant::now());
        }
    }
}

impl LeaseFormat for Token {
    fn holder(&self, value: &[u8]) -> LeaseHolder {
        match value == self.0 {
            true => LeaseHolder::ThisNode,
            false => LeaseHolder::Other,
        }
    }

    fn claim(&self, _: Option<&[u8]>) -> Vec<u8> {
        self.0.clone()
    }
}
