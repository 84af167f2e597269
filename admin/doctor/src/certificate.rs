//! Checks the TLS certificate presented to clients and remote hosts.

use std::time::Duration;

use mailrook_admin_api::{Finding, Severity};
use mailrook_types::Timestamp;
use rustls::{
    crypto::aws_lc_rs,
    pki_types::{CertificateDer, ServerName, TrustAnchor, UnixTime},
};
use webpki::{EndEntityCert, Error, KeyUsage};

use super::{SiteFacts, findings_builder::FindingsBuilder, node::days};

/// Remaining lifetime that indicates a failed renewal. Certificates are normally renewed a month
/// before they expire.
const RENEWED_BEFORE: Duration = Duration::from_secs(14 * 86_400);

/// Returns the remaining lifetime below which renewal is overdue. Short-lived certificates are
/// renewed when a third of their lifetime is left.
pub fn renewed_before(lifetime: Duration) -> Duration {
    RENEWED_BEFORE.min(lifetime / 4)
}

/// A time after every certificate's expiry (the year 2500). Verifying at that time fails with an
/// error that contains the expiry date.
const FAR: Duration = Duration::from_secs(16_725_225_600);

pub(super) fn judge(site: &SiteFacts, now: Timestamp) -> Vec<Finding> {
    let mut notes = FindingsBuilder::new("certificate", &site.hostname);
    if site.is_chain_unknown {
        notes.add(
            Severity::Unknown,
            "Certificates obtained by ACME can only be checked while the server is running.",
            "Start the server, and run this check again.",
        );
        return notes.into_findings();
    }
    let Some((leaf, above)) = site.chain.split_first() else {
        notes.add(
            Severity::Broken,
            "There is no certificate: users cannot log in, and mail is transferred unencrypted.",
            "Configure [acme] to obtain one automatically, or specify your own in [[tls.certificate]].",
        );
        return notes.into_findings();
    };
    let Ok(certificate) = EndEntityCert::try_from(leaf) else {
        notes.add(
            Severity::Broken,
            "The certificate cannot be parsed.",
            "Replace the certificate.",
        );
        return notes.into_findings();
    };
    let now_at = |later: Duration| {
        let seconds = u64::try_from(now.as_secs()).unwrap_or(0);
        UnixTime::since_unix_epoch(Duration::from_secs(seconds) + later)
    };
    judge_name(&mut notes, site, &certificate);
    let end = end_of(&certificate);
    let begin = begin_of(&certificate);
    let before_end = end.map_or(RENEWED_BEFORE, |end| renewed_before(end.saturating_since(begin)));
    let anchors = &site.roots.roots;
    let (trust_now, trust_later) = (
        verify(&certificate, anchors, above, now_at(Duration::ZERO)),
        verify(&certificate, anchors, above, now_at(before_end)),
    );
    let ends = end.map_or("soon".to_owned(), |end| format!("at {}", end.rfc3339()));
    match (trust_now, trust_later) {
        _ if end.is_some_and(|end| end <= now) => notes.add(
            Severity::Broken,
            format!("The certificate expired {ends}: clients will not connect."),
            "Renew it: changed files are loaded automatically.",
        ),
        (Ok(()), Ok(())) => notes.good(format!("The certificate is trusted, and valid until {}.", ends.trim_start_matches("at "))),
        _ if end.is_some_and(|end| end <= now.saturating_add(before_end)) => notes.add(
            Severity::Warning,
            format!("The certificate expires {ends}, in {}, and has not been renewed.", days(end.unwrap_or(now).saturating_since(now))),
            "Find out why renewal is not running. Changed files are loaded automatically.",
        ),
        (Ok(()), Err(_)) => notes.add(
            Severity::Warning,
            "An intermediate certificate in the chain expires soon, before the server certificate.",
            "Renew the certificate together with its full chain.",
        ),
        (Err(error), _) => notes.add(
            Severity::Warning,
            format!("The certificate is not issued by a CA that this machine trusts ({error}): mail \
             clients will warn, or refuse to connect."),
            match above {
                [] => "Get a certificate from a public CA. If you already have one, the file lacks the \
                 intermediate certificates: with Let's Encrypt, use fullchain.pem.",
                _ => "Get a certificate from a public CA. If you use a private CA, all clients must trust it.",
            },
        ),
    }
    notes.into_findings()
}

fn judge_name(notes: &mut FindingsBuilder, site: &SiteFacts, certificate: &EndEntityCert<'_>) {
    let name = ServerName::try_from(site.hostname.as_str());
    if name.is_ok_and(|name| certificate.verify_is_valid_for_subject_name(&name).is_ok()) {
        return;
    }
    let names: Vec<&str> = certificate.valid_dns_names().collect();
    let host = &site.hostname;
    let found = match names.is_empty() {
        true => format!(
            "The certificate is not valid for {host}: it has no DNS name in subjectAltName, and \
             most clients ignore the common name (CN)."
        ),
        false => format!("The certificate is valid for {}, but not for {host}.", names.join(", ")),
    };
    notes.add(
        Severity::Warning,
        found,
        format!(
            "Get a certificate that covers {} and every other host name that mail clients use.",
            site.hostname
        ),
    );
}

fn verify(
    certificate: &EndEntityCert<'_>,
    anchors: &[TrustAnchor<'_>],
    above: &[CertificateDer<'_>],
    at: UnixTime,
) -> Result<(), Error> {
    let algorithms = aws_lc_rs::default_provider().signature_verification_algorithms;
    let usage = KeyUsage::server_auth();
    certificate.verify_for_usage(algorithms.all, anchors, above, at, usage, None, None).map(drop)
}

/// Returns the expiry time. This works without a chain, because the validity period is checked
/// first.
fn end_of(certificate: &EndEntityCert<'_>) -> Option<Timestamp> {
    match verify(certificate, &[], &[], UnixTime::since_unix_epoch(FAR)) {
        Err(Error::CertExpired { not_after, .. }) => {
            i64::try_from(not_after.as_secs()).ok().map(Timestamp::from_secs)
        }
        _ => None,
    }
}

/// Returns the start of the validity period, or the Unix epoch if it is unknown.
fn begin_of(certificate: &EndEntityCert<'_>) -> Timestamp {
    let begin = match verify(certificate, &[], &[], UnixTime::since_unix_epoch(Duration::ZERO)) {
        Err(Error::CertNotValidYet { not_before, .. }) => not_before.as_secs(),
        _ => 0,
    };
    Timestamp::from_secs(i64::try_from(begin).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use super::{super::testing::*, *};

    #[test]
    fn a_certificate_has_a_time_a_name_and_a_ca() {
        let mut test = Test::new();
        let at =
            |year: i32| Timestamp::from_secs(rcgen::date_time_ymd(year, 6, 1).unix_timestamp());
        let severities = |site: &SiteFacts, now| {
            judge(site, now).iter().map(|finding| finding.severity).collect::<Vec<_>>()
        };
        assert_eq!(severities(&test.site, at(2026)), [Severity::Good]);
        assert_eq!(severities(&test.site, at(2041)), [Severity::Broken]);
        let soon = Timestamp::from_secs(rcgen::date_time_ymd(2039, 12, 27).unix_timestamp());
        let found = judge(&test.site, soon);
        assert_eq!(found[0].severity, Severity::Warning);
        assert!(found[0].found.contains("2040-01-01T00:00:00Z, in 5 days"), "{found:?}");

        test.site.roots = std::sync::Arc::new(rustls::RootCertStore::empty());
        let found = judge(&test.site, at(2026));
        assert!(found[0].found.contains("not issued by a CA"), "{found:?}");
        test.site.hostname = mailrook_types::Domain::parse("other.example.test").unwrap();
        assert_eq!(severities(&test.site, at(2026)), [Severity::Warning, Severity::Warning]);
        test.site.chain.clear();
        assert_eq!(severities(&test.site, at(2026)), [Severity::Broken]);
    }

    #[test]
    fn certificate_with_only_a_common_name_is_explained() {
        let mut test = Test::new();
        let key = rcgen::KeyPair::generate().unwrap();
        let certificate = rcgen::CertificateParams::default().self_signed(&key).unwrap();
        test.site.chain = vec![certificate.der().clone()];
        let found = format!("{:?}", judge(&test.site, Timestamp::from_secs(1_800_000_000)));
        assert!(found.contains("no DNS name in subjectAltName"), "{found}");
    }
}
