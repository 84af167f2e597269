//! Limits on the size and age of an account's mail.
//!
//! *Architecture Invariant:* this crate only computes and records limits. The shards enforce them,
//! and it deletes no mail.

pub mod quota;
pub mod retention;
pub mod special_use;
