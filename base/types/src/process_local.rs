//! State of which each process has one copy.
//!
//! The simulation runs many servers and commands in one real process. A plain mutable static would
//! be shared among them, and would outlive a crash.

use std::{
    cell::Cell,
    collections::BTreeMap,
    num::NonZeroU32,
    ops::Deref,
    sync::{Mutex, OnceLock, PoisonError},
};

thread_local! {
    static SIMULATED_PROCESS: Cell<Option<NonZeroU32>> = const { Cell::new(None) };
}

/// Makes this thread a part of a simulated process, which has its own [`ProcessLocal`] values.
pub fn enter_simulated_process(id: NonZeroU32) {
    SIMULATED_PROCESS.set(Some(id));
}

/// Static that is created at its first use in each process, real or simulated.
pub struct ProcessLocal<T: 'static> {
    create: fn() -> T,
    real: OnceLock<T>,
    simulated: Mutex<BTreeMap<NonZeroU32, &'static OnceLock<T>>>,
}

impl<T> ProcessLocal<T> {
    /// Declares a value that `create` makes.
    pub const fn new(create: fn() -> T) -> ProcessLocal<T> {
        ProcessLocal { create, real: OnceLock::new(), simulated: Mutex::new(BTreeMap::new()) }
    }
}

impl<T> Deref for ProcessLocal<T> {
    type Target = T;

    fn deref(&self) -> &T {
        let Some(process) = SIMULATED_PROCESS.get() else {
            return self.real.get_or_init(self.create);
        };
        // `create` runs without this lock, which a killed process would never release.
        let mut values = self.simulated.lock().unwrap_or_else(PoisonError::into_inner);
        let value = *values.entry(process).or_insert_with(|| Box::leak(Box::default()));
        drop(values);
        value.get_or_init(self.create)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    #[test]
    fn threads_share_a_value_only_within_their_process() {
        static COUNT: ProcessLocal<AtomicU32> = ProcessLocal::new(AtomicU32::default);
        let count_in = |process| {
            let thread = std::thread::spawn(move || {
                NonZeroU32::new(process).into_iter().for_each(enter_simulated_process);
                COUNT.fetch_add(1, Ordering::Relaxed)
            });
            thread.join().unwrap()
        };
        assert_eq!([0, 1, 2, 1, 0, 1].map(count_in), [0, 0, 0, 1, 1, 2]);
    }
}
