//! Rate limit for backup reads and writes.

use std::time::Duration;

use mailrook_pacing::BytePacer;

/// Maximum burst credit that accumulates while idle.
const BURST: Duration = Duration::from_millis(200);

/// Creates a pacer that is unlimited until its rate is set.
pub(crate) fn new_pacer() -> BytePacer {
    BytePacer::default().with_burst(BURST)
}
