//! SPF (RFC 7208): checks whether a client is authorised to send mail for a domain.

mod check_host;
mod macro_string;
mod record;

use std::net::IpAddr;

use mailrook_dns::DnsName;

pub(crate) use check_host::{CheckHostArguments, check_host};

/// SPF result (RFC 7208 §2.6).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpfResult {
    /// No domain to check, or no SPF record.
    None,
    /// The domain makes no statement about the client.
    Neutral,
    /// The client is authorised.
    Pass,
    /// The client is not authorised.
    Fail,
    /// The client is probably not authorised.
    SoftFail,
    /// A lookup failed.
    TempError,
    /// The record is malformed, or exceeds the lookup limits.
    PermError,
}

/// Identity that was checked (RFC 7208 §2.3, §2.4).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpfIdentity {
    /// Domain of the reverse path.
    MailFrom,
    /// Domain of the HELO command, if the reverse path is null.
    Helo,
}

/// SPF result of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpfOutcome {
    /// Result of the check.
    pub result: SpfResult,
    /// Identity that was checked.
    pub identity: SpfIdentity,
    /// Domain that was checked; `None` if it is not a valid name.
    pub domain: Option<DnsName>,
    /// Address of the client.
    pub client: IpAddr,
    /// Cause of a temporary or permanent error.
    pub problem: Option<Box<str>>,
}

impl SpfResult {
    /// Returns the result keyword used in `Authentication-Results` (RFC 8601 §2.7.2).
    pub fn name(self) -> &'static str {
        match self {
            SpfResult::None => "none",
            SpfResult::Neutral => "neutral",
            SpfResult::Pass => "pass",
            SpfResult::Fail => "fail",
            SpfResult::SoftFail => "softfail",
            SpfResult::TempError => "temperror",
            SpfResult::PermError => "permerror",
        }
    }
}
