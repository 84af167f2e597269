//! Options that a task sets for the store calls that it makes. They are task-local, so the code
//! between a session and the store client need not pass them on.
//!
//! This module makes no call itself, and knows none of the store's traits.

mod busy_wait;
mod shared_barrier;
mod stale_reads;
mod stall_observer;

pub use busy_wait::{clamp_busy_wait, with_busy_wait_limit};
pub use shared_barrier::{LastRead, Leadership, SharedBarrier};
pub use stale_reads::StaleReads;
pub use stall_observer::{StallObserver, current_stall_observer, with_stall_observer};
