//! Support for deterministic simulation: on a simulating thread, random numbers come from a seed
//! and no work is offloaded to other threads, so the seed determines the entire run.
//!
//! A thread is in simulation mode from [`start`] until the returned guard is dropped. On other
//! threads, these functions use the operating system's random source and the runtime's blocking
//! pool.

use std::{
    cell::Cell,
    convert::Infallible,
    io,
    marker::PhantomData,
    sync::{Arc, OnceLock},
};

use mailrook_types::ProcessLocal;
use rand::TryRng;
use tokio::sync::Semaphore;

use crate::StateStoreEngine;

/// Threads of [`run_blocking`]: half of tokio's blocking pool, so that a hung disk leaves threads
/// for password hashing and the like.
static BLOCKING_THREADS: ProcessLocal<Semaphore> = ProcessLocal::new(|| Semaphore::new(256));

/// Engine that replaces RocksDB, whose threads and locks a simulation cannot schedule.
pub static TABLE_ENGINE: OnceLock<Arc<dyn StateStoreEngine>> = OnceLock::new();

thread_local! {
    static RANDOM_STATE: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Guard that ends the simulation when it is dropped.
#[derive(Debug)]
#[must_use = "the simulation ends when this is dropped"]
pub struct SimulationGuard {
    /// Makes the guard `!Send`.
    _here: PhantomData<*const ()>,
}

impl Drop for SimulationGuard {
    fn drop(&mut self) {
        RANDOM_STATE.set(None);
    }
}

/// Starts a simulation on this thread, with random numbers derived from `seed`.
pub fn start(seed: u64) -> SimulationGuard {
    RANDOM_STATE.set(Some(seed));
    SimulationGuard { _here: PhantomData }
}

/// True if this thread is running a simulation.
pub fn is_active() -> bool {
    RANDOM_STATE.get().is_some()
}

/// Next number of SplitMix64 (Steele, Lea, Flood 2014); `None` outside a simulation.
fn next_random() -> Option<u64> {
    let state = RANDOM_STATE.get()?.wrapping_add(0x9e37_79b9_7f4a_7c15);
    RANDOM_STATE.set(Some(state));
    let mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    Some(mixed ^ (mixed >> 31))
}

/// Fills `bytes` with random bytes.
///
/// # Errors
/// Fails if the operating system's random source fails.
pub fn fill_random(bytes: &mut [u8]) -> io::Result<()> {
    if !is_active() {
        return getrandom::fill(bytes).map_err(|error| io::Error::other(error.to_string()));
    }
    for chunk in bytes.chunks_mut(8) {
        let random = next_random().unwrap_or_default().to_le_bytes();
        chunk.copy_from_slice(&random[..chunk.len()]);
    }
    Ok(())
}

/// Runs disk I/O or other blocking code on one of a bounded number of threads.
///
/// # Errors
/// Fails if the closure panics or the runtime shuts down.
pub async fn run_blocking<T: Send + 'static>(
    run: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    if is_active() {
        return Ok(run());
    }
    let permit = BLOCKING_THREADS.acquire().await.map_err(io::Error::other)?;
    let running = mailrook_supervisor::spawn_blocking(move || {
        let _permit = permit;
        run()
    });
    Ok(running.await?)
}

/// Random number generator for openraft. Uses the simulation's generator if one is active, and
/// `inner` otherwise.
pub(crate) struct SimulatedRng<R> {
    pub(crate) inner: R,
}

impl<R: TryRng<Error = Infallible>> TryRng for SimulatedRng<R> {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        // The upper half is as random as the lower one.
        next_random().map_or_else(|| self.inner.try_next_u32(), |random| Ok((random >> 32) as u32))
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        next_random().map_or_else(|| self.inner.try_next_u64(), Ok)
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        if !is_active() {
            return self.inner.try_fill_bytes(bytes);
        }
        // Cannot fail in a simulation.
        fill_random(bytes).unwrap_or_default();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{fill_random, is_active, start};

    fn draw() -> [u8; 19] {
        let mut bytes = [0; 19];
        fill_random(&mut bytes).unwrap();
        bytes
    }

    #[test]
    fn seed_determines_random_bytes() {
        let drawn = |seed| {
            let _simulating = start(seed);
            (draw(), draw())
        };
        assert_eq!(drawn(7), drawn(7));
        assert_ne!(drawn(7), drawn(8));
        let (first, second) = drawn(7);
        assert_ne!(first, second);
        assert!(!is_active());
        assert_ne!(draw(), draw());
    }
}
