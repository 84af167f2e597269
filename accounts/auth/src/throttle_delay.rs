//! Delays a login because of earlier failures, before its credentials are checked.

use std::time::Instant;

use mailrook_net::{LoginAttemptFacts, LoginThrottle};
use mailrook_pacing::LogLimiter;
use tokio::time::sleep;

use crate::LOG_INTERVAL;

/// Rate limiter for logging throttled IP addresses, because an attack may come from many addresses.
static SLOWED_ADDRESS_LOG: LogLimiter = LogLimiter::once_per(LOG_INTERVAL);

/// Waits until the throttling delay, measured from `since`, has elapsed. Returns immediately once
/// the user is found to have logged in from the same network before.
pub(crate) async fn wait_for_throttle(
    throttle: &LoginThrottle,
    attempt: LoginAttemptFacts,
    since: Instant,
) {
    let mut is_noted = false;
    loop {
        // Subscribe before the query, so that no result is missed in between.
        let learnt = throttle.locations_changed();
        let delay = throttle.delay(attempt);
        let rest = delay.saturating_sub(since.elapsed());
        if rest.is_zero() {
            return;
        }
        if !std::mem::replace(&mut is_noted, true)
            && throttle.record_delay(attempt)
            && let Some(untold) = SLOWED_ADDRESS_LOG.try_take(Instant::now())
        {
            tracing::warn!(
                address = %attempt.address,
                originating_ip = attempt.originating_ip.map(tracing::field::display),
                ?delay,
                untold,
                "throttling logins from this IP address after repeated failures; if many users \
                 share it, add it to login.trusted"
            );
        }
        tokio::select! {
            () = sleep(rest) => return,
            () = learnt => {}
        }
    }
}
