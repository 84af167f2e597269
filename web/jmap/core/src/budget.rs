//! Per-request budget for blob data. The request size does not bound it, because a short id can
//! reference a large blob many times.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use crate::{Limits, MethodError, MethodErrorType, SetError, SetErrorType};

/// Per-request blob budget, in maximum-size files: twice an account's limit for stored uploads.
const FILES_MAX: u64 = 8;

/// Minimum per-request blob budget in bytes, because messages received before the size limit was
/// lowered may be large.
const BYTES_MIN: u64 = 256 << 20;

/// Remaining bytes of blob data that a request may read or create.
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

    /// Charges bytes that were read or created. Call with 0 before work of unknown size.
    ///
    /// # Errors
    /// Fails if the budget was already exhausted.
    pub fn spend(&self, bytes: usize) -> Result<(), BudgetExceeded> {
        let spend = |left: u64| (left > 0).then(|| left.saturating_sub(bytes as u64));
        let spent = (self.0).try_update(Ordering::Relaxed, Ordering::Relaxed, spend);
        spent.map(drop).map_err(|_| BudgetExceeded)
    }
}

const ADVICE: &str =
    "the request has read or produced too much data; send the remaining calls in another request";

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
