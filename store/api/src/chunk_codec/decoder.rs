//! Reusable state for decoding chunks. It is not thread-local, because tokio's blocking threads take
//! turns: each would allocate its own, and find it evicted from the processor's caches.

use std::sync::{Mutex, PoisonError};

use zstd_safe::DCtx;

/// Maximum number of idle decoders. Each usually has under half a megabyte.
const IDLE_MAX: usize = 16;

/// Idle decoders, the most recently used last.
static IDLE: Mutex<Vec<Decoder>> = Mutex::new(Vec::new());

/// A zstd context and intermediate buffers.
#[derive(Default)]
pub(super) struct Decoder {
    pub(super) context: DCtx<'static>,
    pub(super) text: Vec<u8>,
    pub(super) part: Vec<u8>,
    pub(super) base64: Vec<u8>,
}

impl Decoder {
    /// Lends an idle or new decoder to `decode`.
    pub(super) fn with<T>(decode: impl FnOnce(&mut Decoder) -> T) -> T {
        let lock = || IDLE.lock().unwrap_or_else(PoisonError::into_inner);
        let mut decoder = lock().pop().unwrap_or_default();
        let decoded = decode(&mut decoder);
        let mut idle = lock();
        if idle.len() < IDLE_MAX {
            idle.push(decoder);
        }
        decoded
    }
}
