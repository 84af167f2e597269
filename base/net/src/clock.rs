//! Clock for verifying the certificates of remote hosts.

use mailrook_types::Timestamp;
use rustls::{pki_types::UnixTime, time_provider::TimeProvider};

/// Clock for rustls based on [`Timestamp::now`], because the system clock may be days off.
#[derive(Clone, Copy, Debug)]
pub struct TlsClock;

impl TlsClock {
    /// Current time.
    pub fn now() -> UnixTime {
        UnixTime::since_unix_epoch(Timestamp::now().since_epoch())
    }
}

impl TimeProvider for TlsClock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(TlsClock::now())
    }
}
