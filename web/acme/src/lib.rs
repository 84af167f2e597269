//! ACME (RFC 8555) certificate management for all nodes of a cluster.
//!
//! Every node runs a [`CertificateManager`]. All state is in [`SharedState`]: the account, orders,
//! challenge responses, and certificates with their keys. The CA can therefore validate against any
//! node, and all nodes serve a new certificate within seconds. The first node to notice that a
//! certificate is due acquires a lease and orders it. If that node fails, another acquires the
//! lease after it expires, and resumes the same order.
//!
//! - `schedule`: renewal times, and backoff after failures.
//! - `order`: runs or resumes one order.
//! - `dns_challenge`: TXT records for DNS-01.
//! - `renewal_info`: the CA's advice on the time of a renewal.
//! - `http_client`: requests to the CA.
//!
//! *Architecture Invariant:* this crate knows no store and opens no port. The process provides both.

mod answer;
mod dns_challenge;
mod http_client;
mod lease;
mod manager;
mod order;
mod record;
mod renewal_info;
mod schedule;
mod state;

pub use dns_challenge::check_dns_files;
pub use manager::{
    AcmeSettings, AcmeTiming, CertificateHost, CertificateManager, CertificateProblem,
    CertificateState, OrderFailure, RenewalOutcome, TlsaLookup, WantedCertificate,
};
pub use order::{ChallengeKind, ExternalAccount};
pub use state::{SharedState, StateError, StateFuture};

#[cfg(test)]
mod tests;
