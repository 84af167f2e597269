//! Determines the TLS requirement for a host, without I/O.

use mailrook_dns::{
    DnsName,
    resolve::{DnssecStatus, LookupError},
    tlsa::TlsaRecord,
};
use thiserror::Error;

use crate::{dane::DaneStatus, route::MailRouteTls};

/// Properties of a host and a message that determine the TLS requirement.
#[derive(Clone, Debug)]
pub struct TlsDecisionInput<'a> {
    /// Name of the host, if it has one.
    pub host: Option<&'a DnsName>,
    /// Domain whose MX records named the host.
    pub next_hop: Option<&'a DnsName>,
    /// DNSSEC status of the MX records.
    pub mx_dnssec: DnssecStatus,
    /// DANE result of the host.
    pub dane: &'a DaneStatus,
    /// MTA-STS result of the host.
    pub mta_sts: MtaStsStatus,
    /// TLS preference of the message itself (RFC 8689).
    pub message: MessageTlsPreference,
    /// The route's TLS policy.
    pub route: &'a MailRouteTls,
}

/// Result of checking a host against its domain's MTA-STS policy (RFC 8461 §5).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MtaStsStatus {
    /// No policy, or mode `none`.
    NoPolicy,
    /// Policy in testing mode: failures are reported, but mail is still delivered.
    Testing {
        /// True if the host matches the policy.
        matches: bool,
    },
    /// Enforced policy.
    Enforce {
        /// True if the host matches the policy.
        matches: bool,
    },
}

/// TLS preference of a message (RFC 8689).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MessageTlsPreference {
    /// The message has no TLS preference.
    #[default]
    Unspecified,
    /// REQUIRETLS: fail rather than send over an unprotected connection.
    Required,
    /// `TLS-Required: No`: send unprotected rather than fail.
    NotRequired,
}

/// TLS requirement for a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TlsRequirement {
    /// STARTTLS is not used.
    Never,
    /// STARTTLS if offered, with any certificate. If TLS fails, the mail is sent without it.
    Opportunistic,
    /// TLS is required, but the certificate is not verified.
    Encrypted,
    /// TLS with a certificate that a system CA issued for one of these names.
    Pkix {
        /// Accepted certificate names. Never empty.
        names: Vec<DnsName>,
    },
    /// TLS with a certificate that matches a TLSA record.
    Dane {
        /// TLSA records, of which one must match. Never empty.
        records: Vec<TlsaRecord>,
        /// Accepted names for a certificate issued by a DANE trust anchor (RFC 7672 §3.2.2).
        names: Vec<DnsName>,
    },
}

/// TLS requirements for a host that may be used for delivery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsDecision {
    /// TLS requirement for the connection.
    pub tls: TlsRequirement,
    /// True if the host must offer REQUIRETLS, and the message is sent with it (RFC 8689 §4.2.1).
    pub requiretls: bool,
}

/// Reason why TLS policy rules out a host, and whether that is temporary.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{reason}")]
pub struct HostRefusal {
    /// Reason why the host cannot be used.
    pub reason: HostRefusalReason,
    /// True if a later attempt may succeed. If all hosts are ruled out permanently, delivery fails.
    pub is_temporary: bool,
}

/// Reason why a host cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum HostRefusalReason {
    /// The TLSA lookup failed (RFC 7672 §2.1).
    #[error("DANE TLSA lookup failed: {0}")]
    DaneLookupFailed(LookupError),
    /// The host is not listed in the MTA-STS policy (RFC 8461 §4.1).
    #[error("the MX host is not listed in the domain's MTA-STS policy")]
    NotInMtaStsPolicy,
    /// Neither DNSSEC nor MTA-STS proves that the host belongs to the domain (RFC 8689 §4.2.1).
    #[error("the message requires TLS, but the MX host is not authenticated by DNSSEC or MTA-STS")]
    HostUnproven,
    /// The host has no name to verify, or no usable TLSA records (RFC 8689 §4.2.1).
    #[error("the message requires TLS, but the mail server's certificate could not be verified")]
    NothingToVerify,
    /// The configured route disables TLS.
    #[error("the message requires TLS, but the route is configured without TLS")]
    RouteWithoutTls,
    /// The route requires a verified name, and the host has none.
    #[error(
        "the route requires a verified certificate, but the mail server has no host name to verify"
    )]
    NoName,
}

impl HostRefusal {
    fn temporary(reason: HostRefusalReason) -> HostRefusal {
        HostRefusal { reason, is_temporary: true }
    }

    fn permanent(reason: HostRefusalReason) -> HostRefusal {
        HostRefusal { reason, is_temporary: false }
    }

    /// Enhanced status code for a DSN (RFC 3463; RFC 7672 and RFC 8461 via the registry of
    /// RFC 8460; RFC 8689 §5).
    pub fn enhanced_status(&self) -> &'static str {
        match (&self.reason, self.is_temporary) {
            (HostRefusalReason::DaneLookupFailed(_), _) => "4.7.5",
            (HostRefusalReason::NotInMtaStsPolicy, _) => "4.7.5",
            (HostRefusalReason::NoName, _) => "5.3.5",
            // RFC 8689 §5: "REQUIRETLS support required".
            (_, true) => "4.7.30",
            (_, false) => "5.7.30",
        }
    }
}

/// Determines the TLS requirement for a host, or rules the host out.
pub fn decide_tls(input: &TlsDecisionInput<'_>) -> Result<TlsDecision, HostRefusal> {
    if input.message == MessageTlsPreference::Required {
        return decide_requiretls(input);
    }
    let tls = match input.route {
        MailRouteTls::Never => TlsRequirement::Never,
        // RFC 8689 §3: ignore the recipient domain's TLS policies; a configured route still
        // applies.
        MailRouteTls::ByPolicy if input.message == MessageTlsPreference::NotRequired => {
            TlsRequirement::Opportunistic
        }
        MailRouteTls::ByPolicy => requirement_by_policy(input)?,
        // Encryption is the minimum; DANE and MTA-STS may require more.
        MailRouteTls::Encrypted if input.message == MessageTlsPreference::NotRequired => {
            TlsRequirement::Encrypted
        }
        MailRouteTls::Encrypted => match requirement_by_policy(input)? {
            TlsRequirement::Never | TlsRequirement::Opportunistic => TlsRequirement::Encrypted,
            more => more,
        },
        MailRouteTls::Verified { names } => requirement_by_route(input, names)?,
    };
    Ok(TlsDecision { tls, requiretls: false })
}

/// Requirement from DANE or MTA-STS. DANE takes precedence where it applies, and a valid MTA-STS
/// policy does not override a DANE failure (RFC 8461 §2).
fn requirement_by_policy(input: &TlsDecisionInput<'_>) -> Result<TlsRequirement, HostRefusal> {
    match input.dane {
        DaneStatus::LookupFailed(error) => {
            Err(HostRefusal::temporary(HostRefusalReason::DaneLookupFailed(error.clone())))
        }
        DaneStatus::Records { records, base_domain: base } => {
            Ok(requirement_by_dane(input, records, base))
        }
        // RFC 7672 §2.2: TLS is required, and MTA-STS may require a valid certificate.
        DaneStatus::NoUsableRecords => Ok(match requirement_by_mta_sts(input)? {
            TlsRequirement::Opportunistic => TlsRequirement::Encrypted,
            more => more,
        }),
        DaneStatus::NotApplicable => requirement_by_mta_sts(input),
    }
}

fn requirement_by_mta_sts(input: &TlsDecisionInput<'_>) -> Result<TlsRequirement, HostRefusal> {
    match (input.mta_sts, input.host) {
        (MtaStsStatus::Enforce { matches: true }, Some(host)) => {
            Ok(TlsRequirement::Pkix { names: vec![host.clone()] })
        }
        // RFC 8461 §5: the policy or the MX records may be temporarily wrong, so defer the mail.
        (MtaStsStatus::Enforce { .. }, _) => {
            Err(HostRefusal::temporary(HostRefusalReason::NotInMtaStsPolicy))
        }
        (MtaStsStatus::NoPolicy | MtaStsStatus::Testing { .. }, _) => {
            Ok(TlsRequirement::Opportunistic)
        }
    }
}

fn requirement_by_dane(
    input: &TlsDecisionInput<'_>,
    records: &[TlsaRecord],
    base: &DnsName,
) -> TlsRequirement {
    // RFC 7672 §3.2.2, §3.2.3: accept the TLSA base domain, the host name before CNAME expansion,
    // and the next-hop domain.
    let mut names = vec![base.clone()];
    for name in [input.host, input.next_hop].into_iter().flatten() {
        if !names.contains(name) {
            names.push(name.clone());
        }
    }
    TlsRequirement::Dane { records: records.to_vec(), names }
}

fn requirement_by_route(
    input: &TlsDecisionInput<'_>,
    names: &[DnsName],
) -> Result<TlsRequirement, HostRefusal> {
    match input.dane {
        DaneStatus::LookupFailed(error) => {
            return Err(HostRefusal::temporary(HostRefusalReason::DaneLookupFailed(error.clone())));
        }
        // Names from the operator's route take precedence.
        DaneStatus::Records { records, base_domain: base } if names.is_empty() => {
            return Ok(requirement_by_dane(input, records, base));
        }
        _ => {}
    }
    let names: Vec<DnsName> = match names.is_empty() {
        true => input.host.into_iter().cloned().collect(),
        false => names.to_vec(),
    };
    match names.is_empty() {
        true => Err(HostRefusal::permanent(HostRefusalReason::NoName)),
        false => Ok(TlsRequirement::Pkix { names }),
    }
}

/// Requirement for REQUIRETLS (RFC 8689 §4.2.1): the host must be authenticated as the domain's MX,
/// present a verified certificate, and support REQUIRETLS.
fn decide_requiretls(input: &TlsDecisionInput<'_>) -> Result<TlsDecision, HostRefusal> {
    let tls = match input.route {
        MailRouteTls::Never => {
            return Err(HostRefusal::permanent(HostRefusalReason::RouteWithoutTls));
        }
        MailRouteTls::Verified { names } => requirement_by_route(input, names)?,
        MailRouteTls::ByPolicy | MailRouteTls::Encrypted => match requirement_by_policy(input)? {
            TlsRequirement::Opportunistic | TlsRequirement::Encrypted | TlsRequirement::Never => {
                let host =
                    input.host.ok_or(HostRefusal::permanent(HostRefusalReason::NothingToVerify))?;
                TlsRequirement::Pkix { names: vec![host.clone()] }
            }
            enough => enough,
        },
    };
    // A policy in testing mode also authenticates the host as the domain's MX.
    let is_in_policy = matches!(
        input.mta_sts,
        MtaStsStatus::Enforce { matches: true } | MtaStsStatus::Testing { matches: true }
    );
    let is_named_by_operator =
        matches!(input.route, MailRouteTls::Verified { names } if !names.is_empty());
    if !(input.mx_dnssec.is_secure() || is_in_policy || is_named_by_operator) {
        return Err(HostRefusal::permanent(HostRefusalReason::HostUnproven));
    }
    Ok(TlsDecision { tls, requiretls: true })
}

#[cfg(test)]
mod tests;
