//! Per-connection limits on failed logins.

use std::time::Duration;

/// Limits for the failed logins of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailedLoginLimits {
    /// Number of failures answered without delay, to allow for typos.
    pub failures_without_delay: u32,
    /// Number of failures at which the connection is closed.
    pub failures_max: u32,
    /// Delay before the response to each further failure.
    pub delay: Duration,
}

impl Default for FailedLoginLimits {
    fn default() -> FailedLoginLimits {
        FailedLoginLimits {
            failures_without_delay: 2,
            failures_max: 10,
            delay: Duration::from_secs(2),
        }
    }
}

/// Number of failed logins of one connection.
#[derive(Clone, Copy, Debug, Default)]
pub struct ConnectionFailedLogins {
    failed: u32,
}

/// Action to take after a failed login.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailedLoginAction {
    /// The client may try again.
    AllowRetry,
    /// The client has reached the failure limit.
    CloseConnection,
}

impl ConnectionFailedLogins {
    /// Counts a failure and waits until the response may be sent.
    pub async fn record_failure(&mut self, limits: FailedLoginLimits) -> FailedLoginAction {
        self.failed = self.failed.saturating_add(1);
        if self.failed >= limits.failures_max {
            return FailedLoginAction::CloseConnection;
        }
        if self.failed > limits.failures_without_delay {
            tokio::time::sleep(limits.delay).await;
        }
        FailedLoginAction::AllowRetry
    }
}
