//! Cluster-wide lock on an account's maildrop, held by one POP3 session at a time (RFC 1939 §4).
//!
//! The lock has a holder and a lease in log time. A session that finds the lease expired cannot
//! take the lock immediately: it requests a takeover and waits, because log time also advances
//! while there is no leader and the holder cannot renew. Until another session has taken the lock,
//! the holder may renew it, and its QUIT takes effect. One command checks the lock and removes the
//! messages ([`AccountOperation::CloseMaildrop`](crate::AccountOperation::CloseMaildrop)).
//!
//! The takeover delay is longer than a live holder takes to renew
//! (`limits::MAILDROP_TAKEOVER_DELAY`), so that it keeps its lock even if log time jumps over the
//! lease. If log time was ahead when a lease was written, a waiting session shortens that lease to
//! its own lease duration.
//!
//! Each request identifies its session, so it can be retried without an operation ID. A request
//! that arrives after its session has ended locks the maildrop for one lease.

use crate::{
    MaildropLockHolder,
    limits::{
        MAILDROP_LEASE_MAX, MAILDROP_LOCK_RETENTION, MAILDROP_TAKEOVER_DELAY,
        MAILDROP_TAKEOVER_REQUEST_RETENTION, millis,
    },
    record::MaildropLockRecord,
};

/// Result of a request to acquire the maildrop lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MaildropClaim {
    /// The session gets the lock.
    Granted,
    /// Another session has the lock.
    InUse,
    /// The lease of another session has expired. The takeover delay starts.
    TakeoverRequested,
}

impl MaildropLockRecord {
    /// Creates the lock for a new holder.
    pub(crate) fn new(holder: MaildropLockHolder, now: i64, lease_ms: u32) -> MaildropLockRecord {
        let expires_ms = lease_end(now, lease_ms);
        MaildropLockRecord {
            holder,
            since_ms: now,
            expires_ms,
            takeover_requested_ms: None,
            queued_ms: expires_ms.saturating_add(millis(MAILDROP_LOCK_RETENTION)),
        }
    }

    /// Extends the lease and cancels any takeover request.
    pub(crate) fn renew(&mut self, now: i64, lease_ms: u32) {
        self.expires_ms = lease_end(now, lease_ms);
        self.takeover_requested_ms = None;
    }

    /// Shortens the lease to `lease_ms` from now, and drops a takeover request dated in the future.
    /// They may have been written while log time was ahead, or on another shard. Returns whether
    /// anything changed.
    pub(crate) fn limit_lease(&mut self, now: i64, lease_ms: u32) -> bool {
        let believed = self.expires_ms.min(lease_end(now, lease_ms));
        let takeover = self.takeover_requested_ms.filter(|at| *at <= now);
        let is_bounded = believed != self.expires_ms || takeover != self.takeover_requested_ms;
        (self.expires_ms, self.takeover_requested_ms) = (believed, takeover);
        is_bounded
    }

    /// True if the lock is so old that it counts as absent.
    pub(crate) fn has_expired(&self, now: i64) -> bool {
        self.forgotten_ms() <= now
    }

    fn forgotten_ms(&self) -> i64 {
        self.expires_ms.saturating_add(millis(MAILDROP_LOCK_RETENTION))
    }

    /// Decides whether `holder` gets the lock.
    pub(crate) fn claim(&self, holder: MaildropLockHolder, now: i64) -> MaildropClaim {
        if holder.client == self.holder.client {
            return match holder.session >= self.holder.session {
                true => MaildropClaim::Granted,
                // This is a delayed request from a session that has ended.
                false => MaildropClaim::InUse,
            };
        }
        if now < self.expires_ms {
            return MaildropClaim::InUse;
        }
        match self.takeover_requested_ms {
            None => MaildropClaim::TakeoverRequested,
            // Usually there was no leader in between, so the holder could not renew either.
            Some(at) if now >= at.saturating_add(millis(MAILDROP_TAKEOVER_REQUEST_RETENTION)) => {
                MaildropClaim::TakeoverRequested
            }
            Some(at) if now >= at.saturating_add(millis(MAILDROP_TAKEOVER_DELAY)) => {
                MaildropClaim::Granted
            }
            Some(_) => MaildropClaim::InUse,
        }
    }

    /// Called when the expiry queue entry is due. Returns `None` if the lock has expired, otherwise
    /// the record with its new time. The entry is moved only then, so that a renewal need not write
    /// to the expiry queue.
    pub(crate) fn reschedule_expiry(mut self, now: i64) -> Option<MaildropLockRecord> {
        self.queued_ms = self.forgotten_ms();
        (self.queued_ms > now).then_some(self)
    }
}

fn lease_end(now: i64, lease_ms: u32) -> i64 {
    now.saturating_add(i64::from(lease_ms).min(millis(MAILDROP_LEASE_MAX)))
}
