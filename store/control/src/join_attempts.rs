//! Rate limit for join attempts with invalid tokens.
//!
//! A 128-bit secret cannot be guessed. The limit only bounds the load, because each attempt reads
//! from the meta group.

use std::{collections::HashMap, net::IpAddr, time::Duration};

use mailrook_net::client_prefix_of;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::control_error::ControlError;

/// Failed attempts allowed per address (per prefix for IPv6) within [`WITHIN`]. Ordinary typing
/// mistakes stay below this limit.
const FAILED_MAX: u32 = 10;

const WITHIN: Duration = Duration::from_secs(60);

/// Maximum number of tracked addresses. Exceeding it indicates a distributed attack, and resets all
/// counts.
const ADDRESSES_MAX: usize = 4096;

/// Counts failed join attempts per address.
#[derive(Default)]
pub(crate) struct JoinAttemptLimiter {
    failed: Mutex<HashMap<IpAddr, (u32, Instant)>>,
}

impl JoinAttemptLimiter {
    /// Fails if this address has failed too often.
    pub(crate) fn check(&self, from: IpAddr) -> Result<(), ControlError> {
        let failed = self.failed.lock();
        let too_many = failed
            .get(&client_prefix_of(from))
            .is_some_and(|(count, since)| *count >= FAILED_MAX && since.elapsed() < WITHIN);
        match too_many {
            true => Err(ControlError::TooManyJoinAttempts { retry_after_s: WITHIN.as_secs() }),
            false => Ok(()),
        }
    }

    pub(crate) fn record_failure(&self, from: IpAddr) {
        let mut failed = self.failed.lock();
        if failed.len() >= ADDRESSES_MAX {
            failed.retain(|_, (_, since)| since.elapsed() < WITHIN);
        }
        if failed.len() >= ADDRESSES_MAX {
            failed.clear();
        }
        let now = Instant::now();
        let (count, since) = failed.entry(client_prefix_of(from)).or_insert((0, now));
        if since.elapsed() >= WITHIN {
            (*count, *since) = (0, now);
        }
        *count += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn failures_are_counted_by_address() {
        let limiter = JoinAttemptLimiter::default();
        let at = |text: &str| text.parse::<IpAddr>().unwrap();
        for n in 0..FAILED_MAX {
            limiter.check(at("2001:db8::1")).unwrap();
            limiter.record_failure(at(&format!("2001:db8::{n:x}")));
        }
        assert!(limiter.check(at("2001:db8::ffff")).unwrap_err().to_string().contains("60 s"));
        limiter.check(at("2001:db8:0:1::1")).unwrap();
        limiter.check(at("192.0.2.1")).unwrap();
        tokio::time::advance(WITHIN).await;
        limiter.check(at("2001:db8::1")).unwrap();
        limiter.record_failure(at("2001:db8::1"));
        limiter.check(at("2001:db8::1")).unwrap();
        for n in 0..20_000u32 {
            limiter.record_failure(IpAddr::from(n.to_be_bytes()));
        }
        assert!(limiter.failed.lock().len() <= ADDRESSES_MAX);
    }
}
