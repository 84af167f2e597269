//! Counts TLS results by TLSRPT result type (RFC 8460 §4.3).

use std::net::IpAddr;

use mailrook_dns::{DnsName, resolve::LookupError};
use mailrook_routing::{
    dane::DaneStatus,
    mta_sts::{self, MtaStsError},
    route::MailHost,
    tls::{HostCertificateError, HostRefusal, HostRefusalReason},
    tlsrpt::{ReportedTlsPolicy, TlsPolicyType, TlsResultType, TlsSessionResult},
};
use mailrook_smtp_proto::client::{ConnectionSecurity, DisconnectReason};

use super::{TlsReportCollector, host_failure::HostFailure};

/// Counter for the results of connections to one host.
pub(super) struct TlsResultCounter<'a> {
    reports: &'a TlsReportCollector,
    domain: &'a DnsName,
    host: &'a MailHost,
    policy: ReportedTlsPolicy,
}

impl<'a> TlsResultCounter<'a> {
    /// Creates a counter for the policy that applies to the host. DANE takes precedence over
    /// MTA-STS (RFC 8461 §2).
    pub(super) fn new(
        reports: &'a TlsReportCollector,
        domain: &'a DnsName,
        host: &'a MailHost,
        (dane, sts): (&DaneStatus, Option<&mta_sts::MtaStsPolicy>),
    ) -> TlsResultCounter<'a> {
        let policy = match (dane, sts, &host.name) {
            (DaneStatus::Records { records, .. }, _, Some(name)) => {
                ReportedTlsPolicy::dane(domain.clone(), name, records)
            }
            (_, Some(policy), _) => ReportedTlsPolicy::mta_sts(domain.clone(), policy),
            _ => ReportedTlsPolicy::no_policy(domain.clone()),
        };
        TlsResultCounter { reports, domain, host, policy }
    }

    /// Counts a host that was skipped because of its policy.
    pub(super) fn count_refusal(&self, refusal: &HostRefusal) {
        let result = match &refusal.reason {
            HostRefusalReason::DaneLookupFailed(LookupError::Bogus) => TlsResultType::DnssecInvalid,
            HostRefusalReason::DaneLookupFailed(_) => TlsResultType::TlsaInvalid,
            HostRefusalReason::NotInMtaStsPolicy => TlsResultType::ValidationFailure,
            // The message itself required TLS: this does not concern the domain's policy.
            _ => return,
        };
        self.add(Some((result, refusal.to_string())), (None, None));
    }

    /// Counts a connection by its TLS state, or by its failure. `watched` is the error that a policy in testing mode
    /// found.
    pub(super) fn count(
        &self,
        opened: Result<ConnectionSecurity, &HostFailure>,
        watched: Option<HostCertificateError>,
        (here, there): (Option<IpAddr>, IpAddr),
    ) {
        let no_starttls = || (TlsResultType::StarttlsNotSupported, String::new());
        let failure = match opened {
            Ok(ConnectionSecurity::Off) => Some(no_starttls()),
            Ok(_) => watched.map(|fault| (fault.into(), fault.to_string())),
            Err(HostFailure::Tls(why)) => {
                let result = why.fault.map_or(TlsResultType::ValidationFailure, Into::into);
                Some((result, why.text.clone()))
            }
            Err(HostFailure::Ended(DisconnectReason::TlsUnavailable(_))) => Some(no_starttls()),
            // The connection failed before TLS.
            Err(_) => return,
        };
        self.add(failure, (here, Some(there)));
    }

    fn add(
        &self,
        failure: Option<(TlsResultType, String)>,
        (sending_ip, receiving_ip): (Option<IpAddr>, Option<IpAddr>),
    ) {
        let (failure, reason) = failure.unzip();
        let session = TlsSessionResult {
            policy: self.policy.clone(),
            failure,
            sending_ip,
            mx: self.host.name.clone(),
            receiving_ip,
            reason: reason.filter(|reason| !reason.is_empty()),
        };
        self.reports.add(self.domain, session);
    }
}

/// Counts an MTA-STS policy that could not be fetched.
pub(super) fn count_missing_policy(
    reports: &TlsReportCollector,
    domain: &DnsName,
    fault: &MtaStsError,
) {
    let policy = ReportedTlsPolicy {
        policy_type: TlsPolicyType::Sts,
        ..ReportedTlsPolicy::no_policy(domain.clone())
    };
    let session = TlsSessionResult {
        policy,
        failure: Some(fault.into()),
        sending_ip: None,
        mx: None,
        receiving_ip: None,
        reason: Some(fault.to_string()),
    };
    reports.add(domain, session);
}
