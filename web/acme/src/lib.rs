//! Certificates by ACME (RFC 8555) for all nodes of a cluster.
//!
//! Every node runs a [`CertificateManager`]. All that is known lies in entries that the nodes share ([`SharedState`]):
//! the account, orders, answers to challenges, and certificates with their keys. So the authority may ask any node, and
//! all of them serve a certificate within seconds. The first node that notices that a certificate is due takes a lease
//! and orders it. If that node dies, another takes the lease once it has expired, and goes on with the same order.
//!
//! - `schedule`: when a certificate is renewed, and how long to wait after a failure.
//! - `order`: one order, from any state on.
//! - `renewal_info`: the CA's advice on the time of a renewal.
//! - `http_client`: requests to the authority.
//!
//! *Architecture Invariant:* this crate knows no store and opens no port. The process provides both.

mod answer;
mod http_client;
mod lease;
mod manager;
mod order;
mod record;
mod renewal_info;
mod schedule;
mod state;
#[cfg(any(test, feature = "test-authority"))]
mod test_authority;

pub use manager::{
    AcmeSettings, AcmeTiming, CertificateHost, CertificateManager, CertificateProblem,
    CertificateState, OrderFailure, RenewalOutcome, WantedCertificate,
};
pub use order::{ChallengeKind, ExternalAccount};
pub use state::{SharedState, StateError, StateFuture};
#[cfg(any(test, feature = "test-authority"))]
pub use test_authority::TestAuthority;

#[cfg(test)]
mod tests;
