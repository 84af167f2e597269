//! The node's memory budget for JMAP requests and responses, over HTTP and WebSocket.
//!
//! A request is charged from its first byte until it has run, and a response until it is sent. A
//! request that does not fit is refused: if it waited, half-read requests could deadlock.
//!
//! A response is never refused, because its request has had its effects. It can therefore take a
//! user beyond the share. That excess blocks only this user's requests, so that one client that
//! stops reading cannot block the node.

use std::{collections::HashMap, sync::Arc, time::Duration};

use bytes::Bytes;
use mailrook_pacing::LogLimiter;
use mailrook_types::AccountId;
use parking_lot::Mutex;

/// Number of users that it takes to exhaust the budget, as in SMTP.
const SHARE_DIVISOR: usize = 8;

/// Error text for a request that does not fit into the budget.
pub(super) const NO_MEMORY: &str = "too much data is in transit; try again later";

/// Memory budget of all users.
pub(super) struct MemoryBudget {
    bytes_max: usize,
    request_bytes_max: usize,
    usage: Mutex<Usage>,
    refusals: LogLimiter,
}

#[derive(Default)]
struct Usage {
    /// Sum over all users, each up to the share.
    total: usize,
    by_user: HashMap<AccountId, usize>,
}

/// Memory that is charged to a user until this is dropped.
pub(super) struct Reservation {
    budget: Arc<MemoryBudget>,
    user: AccountId,
    bytes: usize,
}

/// Body of a request or response, whose capacity is charged to a user.
pub(super) struct BodyBuffer {
    bytes: Vec<u8>,
    reservation: Reservation,
}

/// Reason why a request cannot grow.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum BufferError {
    /// The request exceeds `maxSizeRequest`.
    TooLarge,
    /// The budget, or the user's share of it, is exhausted.
    NoMemory,
}

impl MemoryBudget {
    pub(super) fn new(bytes_max: usize, request_bytes_max: u64) -> Arc<MemoryBudget> {
        Arc::new(MemoryBudget {
            bytes_max,
            request_bytes_max: usize::try_from(request_bytes_max).unwrap_or(usize::MAX),
            usage: Mutex::default(),
            refusals: LogLimiter::once_per(Duration::from_secs(60)),
        })
    }

    /// Returns an empty buffer for a request.
    pub(super) fn request(self: &Arc<Self>, user: AccountId) -> BodyBuffer {
        BodyBuffer {
            bytes: Vec::new(),
            reservation: Reservation {
                budget: Arc::clone(self),
                user,
                bytes: 0,
            },
        }
    }

    /// Charges a response until the last slice of the result is dropped.
    pub(super) fn response(self: &Arc<Self>, user: AccountId, mut bytes: Vec<u8>) -> Bytes {
        bytes.shrink_to_fit();
        self.recharge(&mut self.usage.lock(), user, 0, bytes.len());
        let reservation = Reservation {
            budget: Arc::clone(self),
            user,
            bytes: bytes.len(),
        };
        Bytes::from_owner(BodyBuffer { bytes, reservation })
    }

    fn share(&self) -> usize {
        self.bytes_max / SHARE_DIVISOR
    }

    /// Replaces a charge of `old` bytes with one of `new` bytes.
    fn recharge(&self, usage: &mut Usage, user: AccountId, old: usize, new: usize) {
        let before = usage.by_user.remove(&user).unwrap_or(0);
        let after = before - old + new;
        usage.total = usage.total - before.min(self.share()) + after.min(self.share());
        if after > 0 {
            usage.by_user.insert(user, after);
        }
    }
}

impl Reservation {
    fn grow_to(&mut self, bytes: usize) -> Result<(), BufferError> {
        let (budget, more) = (&*self.budget, bytes - self.bytes);
        let mut usage = budget.usage.lock();
        let user_bytes = usage.by_user.get(&self.user).copied().unwrap_or(0);
        let node_bytes = usage.total;
        if user_bytes + more > budget.share() || node_bytes + more > budget.bytes_max {
            drop(usage);
            if budget.refusals.is_due() {
                tracing::warn!(account = %self.user, user_bytes, node_bytes, "JMAP request deferred by web.memory_max");
            }
            return Err(BufferError::NoMemory);
        }
        budget.recharge(&mut usage, self.user, self.bytes, bytes);
        self.bytes = bytes;
        Ok(())
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut usage = self.budget.usage.lock();
        self.budget.recharge(&mut usage, self.user, self.bytes, 0);
    }
}

impl BodyBuffer {
    /// Checks that a request may grow by `more` bytes without exceeding `maxSizeRequest`.
    pub(super) fn check_size(&self, more: usize) -> Result<(), BufferError> {
        match more > self.reservation.budget.request_bytes_max - self.bytes.len() {
            true => Err(BufferError::TooLarge),
            false => Ok(()),
        }
    }

    /// Appends a piece of a request, and returns its copy in the buffer.
    pub(super) fn append(&mut self, piece: &[u8]) -> Result<&mut [u8], BufferError> {
        self.check_size(piece.len())?;
        let (start, reservation) = (self.bytes.len(), &mut self.reservation);
        let end = start + piece.len();
        if end > reservation.bytes {
            let capacity = (2 * reservation.bytes).clamp(end, reservation.budget.request_bytes_max);
            reservation.grow_to(capacity)?;
            self.bytes.reserve_exact(capacity - start);
        }
        self.bytes.extend_from_slice(piece);
        Ok(&mut self.bytes[start..])
    }

    /// Frees the bytes, and keeps their charge for the parsed request.
    pub(super) fn into_reservation(self) -> Reservation {
        self.reservation
    }
}

impl AsRef<[u8]> for BodyBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn budget_is_exhausted_by_eight_users_and_not_by_one() {
        let budget = MemoryBudget::new(800, 100);
        let request = |user, len: usize| -> Result<BodyBuffer, BufferError> {
            let mut buffer = budget.request(AccountId(user));
            for _ in 0..len {
                buffer.append(b"x")?;
            }
            Ok(buffer)
        };
        assert_eq!(request(1, 101).err(), Some(BufferError::TooLarge));
        let unsent = budget.response(AccountId(1), vec![0; 5_000]);
        assert_eq!(request(1, 1).err(), Some(BufferError::NoMemory));
        let others: Vec<_> = (2..=8).map(|user| request(user, 100).unwrap()).collect();
        assert_eq!(request(9, 1).err(), Some(BufferError::NoMemory));
        drop(unsent);
        assert!(request(9, 100).is_ok());
        drop(others);
        let usage = budget.usage.lock();
        assert_eq!((usage.total, usage.by_user.len()), (0, 0));
    }
}
