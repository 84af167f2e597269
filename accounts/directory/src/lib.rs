//! Records that the directory keeps about accounts, their addresses and their domains, and
//! the [`sweep`] over many accounts.
//!
//! *Architecture Invariant:* this crate stores and reads these records. Its callers enforce them,
//! and it knows no protocol.

pub mod disablement;
pub mod display_name;
pub mod domain_controls;
pub mod former_addresses;
pub mod restored;
pub mod site_domain;
pub mod subaddress;
pub mod sweep;
