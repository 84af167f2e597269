//! Simulated operating system, under which a seed determines all that a program does.
//!
//! The crate defines the C library's functions for threads, clocks, random numbers, sockets and
//! files. On a thread that [`run`] has started, and on its descendants, they act on simulated
//! machines. On any other thread they call the real functions.
//!
//! Only one simulated thread runs at a time, until it blocks. Time stands still meanwhile, and jumps
//! to the next timer once all threads are blocked.
//!
//! *Architecture Invariant:* this crate knows nothing of mail. No simulated socket reaches a real
//! network.

#[allow(unsafe_code)]
mod calls;
mod chance;
mod descriptor;
mod disk;
mod kernel;
mod machine;
mod network;
mod process;
mod scheduler;
mod socket;
#[cfg(test)]
mod tests;

use std::{net::Ipv4Addr, time::Duration};

pub use calls::fix_addresses_of_children;
pub use chance::Chance;
pub use disk::{Disk, DiskCondition};
use kernel::{Call, Kernel};
pub use machine::Machine;
pub use process::{Exit, Process};

/// Time of day at which each simulation begins: 2026-06-01T00:00:00Z.
pub const EPOCH: Duration = Duration::from_secs(1_780_272_000);

/// Runs `main` as the first process of a simulation, on a machine with this address.
///
/// The other threads stay blocked for ever afterwards, so a simulation should have a real process to
/// itself.
pub fn run<T: Send + 'static>(
    seed: u64,
    address: Ipv4Addr,
    main: impl FnOnce() -> T + Send + 'static,
) -> std::thread::Result<T> {
    calls::entropy::use_getrandom();
    // A new thread has not yet drawn the keys of its hash maps.
    let thread = std::thread::spawn(move || {
        Kernel::boot(seed, address);
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(main));
        kernel::leave();
        result
    });
    thread.join().flatten()
}

/// Simulated time since the start.
pub fn now() -> Duration {
    Call::of_simulation().now
}

/// Number of context switches so far, and a digest of their order and times.
pub fn schedule_digest() -> (u64, u64) {
    Call::of_simulation().scheduler.digest()
}

/// Writes a line to the real standard error, with the time and the name of the current process.
pub fn log(line: &str) {
    Call::of_simulation().log(line);
}
