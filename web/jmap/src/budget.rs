//! Bytes that a request may move. Its own size does not bound them: a few words name a large blob, any number of times.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use crate::{Limits, MethodError, MethodErrorType, SetError, SetErrorType};

/// Files of the largest size that a request may read or make: all that an account may have uploaded, twice.
const FILES_MAX: u64 = 8;

/// Budget where files are small: messages that came before a limit was lowered may be large.
const BYTES_MIN: u64 = 256 << 20;

/// Bytes of blobs that the calls of a request may still read or make.
#[derive(Clone, Debug)]
pub struct ByteBudget(Arc<AtomicU64>);

/// Error of a request that has used up its [`ByteBudget`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BudgetExceeded;

impl ByteBudget {
    pub(crate) fn new(limits: &Limits) -> ByteBudget {
        let bytes = limits.max_size_upload.saturating_mul(FILES_MAX);
        ByteBudget(Arc::new(AtomicU64::new(bytes.max(BYTES_MIN))))
    }

    /// Counts bytes that were read or made. Before work of an unknown size, it is called with none.
    ///
    /// # Errors
    /// Nothing was left.
    pub fn spend(&self, bytes: usize) -> Result<(), BudgetExceeded> {
        let spend = |left: u64| (left > 0).then(|| left.saturating_sub(bytes as u64));
        let spent = (self.0).fetch_update(Ordering::Relaxed, Ordering::Relaxed, spend);
        spent.map(drop).map_err(|_| BudgetExceeded)
    }
}

const ADVICE: &str = "the request has read or made too many bytes; send the rest in another one";

impl From<BudgetExceeded> for MethodError {
    fn from(_: BudgetExceeded) -> MethodError {
        MethodError::new(MethodErrorType::RequestTooLarge, ADVICE)
    }
}

impl From<BudgetExceeded> for SetError {
    fn from(_: BudgetExceeded) -> SetError {
        SetError::new(SetErrorType::RateLimit, ADVICE)
    }
}
