//! Routing of outbound mail: the hosts to try, and the TLS policy for each.
//!
//! - `route`: finds the hosts that accept a domain's mail.
//! - `dane` (RFC 7672) and `mta_sts` (RFC 8461): requirements for a host's certificate. `tls`
//!   combines both into a decision and verifies certificates.
//! - `tlsrpt` (RFC 8460): counts TLS results and writes the reports.
//!
//! *Architecture Invariant:* this crate knows no SMTP session, no queue and no store, and sends no mail. Decisions are
//! functions without I/O.

pub mod dane;
mod fields;
pub mod mta_sts;
pub mod route;
pub mod tls;
pub mod tlsrpt;

#[cfg(test)]
mod tests;
