//! TLS for outbound connections: derives the requirement from DANE, MTA-STS, the message and the
//! route, and verifies it with rustls.

mod decision;
mod verifier;

pub use decision::{
    HostRefusal, HostRefusalReason, MessageTlsPreference, MtaStsStatus, TlsDecision,
    TlsDecisionInput, TlsRequirement, decide_tls,
};
pub use verifier::{HostCertificateError, certificate_error, client_config, report_only_config};
