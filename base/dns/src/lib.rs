//! DNS lookups with DNSSEC.
//!
//! - `resolve`: [`Resolver`] queries name servers, validates and caches.
//! - `tlsa`: TLSA records (RFC 6698), and matching them against certificates.
//! - `dns_list`: block and allow lists (RFC 5782), and reverse DNS.
//! - `update`: dynamic updates (RFC 2136), signed with a [`TsigKey`].
//! - `https`: an HTTPS client that uses the resolver.
//!
//! A failed lookup is a distinct error, so that callers cannot mistake it for a missing record.
//!
//! *Architecture Invariant:* this crate knows nothing about mail routing, SMTP sessions, the queue
//! or the store.

pub mod dns_list;
pub mod https;
mod name;
pub mod resolve;
pub mod tlsa;
mod tsig;
mod update;

pub use name::{DnsName, DnsNameError};
pub use resolve::{Resolve, Resolver, ResolverSettings};
pub use tsig::TsigKey;
pub use update::{TxtChange, update_txt};
