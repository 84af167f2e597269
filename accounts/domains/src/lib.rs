//! Policies of hosted domains: their limits and suspension, and which of them is the site domain.
//!
//! *Architecture Invariant:* this crate stores and reads these policies. Its callers enforce them.

pub mod domain_controls;
pub mod site_domain;
