//! Sizes of all caches and buffers, as shares of one memory budget.
//!
//! [`MemoryLimit`] gives the default budget, and [`MemoryShare`] divides it. Memory belongs to the
//! process, and so does the budget: the server calls [`install_budget`] before it creates a cache.
//!
//! This module only calculates sizes. It allocates and enforces nothing,
//! and does not know the configuration.

mod limit;
mod share;

pub use limit::{LimitSource, MemoryLimit};
pub use share::{
    MemoryShare, PERSONAL_MODELS_BYTES_MIN, extraction_bytes, install_budget, spam_model_excess,
};
