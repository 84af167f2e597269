//! Checks that the DANE TLSA records of this site's MX hosts match the current certificate
//! (RFC 7672).

use mailrook_admin_api::{Finding, Severity};
use mailrook_dns::{
    DnsName,
    resolve::QueryType,
    tlsa::{TlsaRecord, TlsaUsage, strongest_usable_records},
};
use rustls::pki_types::CertificateDer;

use super::{SiteFacts, findings_builder::FindingsBuilder, mx::MxLookup};

pub(super) async fn examine(site: &SiteFacts, hosts: &MxLookup) -> Vec<Finding> {
    let mut findings = Vec::new();
    for host in hosts.ours() {
        // Another node's certificate is not known here; running `doctor` on that node checks it.
        if host.name.as_str() != site.hostname.as_str() || site.chain.is_empty() {
            continue;
        }
        findings.extend(examine_host(site, &host.name).await);
    }
    findings
}

async fn examine_host(site: &SiteFacts, host: &DnsName) -> Vec<Finding> {
    let mut notes = FindingsBuilder::new("dane", host);
    let Ok(name) = host.with_prefix("_25._tcp") else {
        return Vec::new();
    };
    match site.dns.lookup(&name, QueryType::Tlsa).await {
        Ok(answer) => {
            let records: Vec<TlsaRecord> = answer.tlsa_records().cloned().collect();
            judge(&mut notes, &name, &records, answer.security.is_secure(), &site.chain);
        }
        Err(error) if error.is_not_found() => {}
        Err(error) => notes.unknown(&name, &error),
    }
    notes.into_findings()
}

fn judge(
    notes: &mut FindingsBuilder,
    name: &DnsName,
    records: &[TlsaRecord],
    is_secure: bool,
    chain: &[CertificateDer<'_>],
) {
    let fits = |record: &TlsaRecord| match record.usage {
        TlsaUsage::DaneEe => chain.first().is_some_and(|leaf| record.matches(leaf)),
        _ => chain.iter().skip(1).any(|above| record.matches(above)),
    };
    let usable = strongest_usable_records(records);
    if !is_secure {
        notes.add(
            Severity::Advice,
            format!("The TLSA records at {name} are not DNSSEC-signed, so senders ignore them."),
            "Sign the zone, or remove the records. If the zone is signed, this machine's resolver \
             does not report it as validated.",
        );
    } else if usable.is_empty() {
        notes.add(
            Severity::Warning,
            format!("None of the TLSA records at {name} is usable for SMTP."),
            "Publish a 3 1 1 record: the SHA-256 hash of the server's public key.",
        );
    } else if usable.iter().any(fits) {
        notes.good(format!("The TLSA records at {name} match the current certificate."));
    } else {
        notes.add(
            Severity::Broken,
            format!(
                "The TLSA records at {name} do not match the current certificate: senders that \
             enforce DANE cannot deliver mail here."
            ),
            "Publish a 3 1 1 record for the current certificate now. In future, publish the new \
             record two days before changing the key, or keep the key when renewing the \
             certificate.",
        );
    }
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::digest::{SHA256, digest};
    use mailrook_dns::{
        resolve::{DnssecStatus, RecordData},
        tlsa::{TlsaMatchingType, TlsaSelector},
    };

    use super::{
        super::{mx, testing::*},
        *,
    };

    fn record(certificate: &[u8]) -> RecordData {
        RecordData::Tlsa(TlsaRecord {
            usage: TlsaUsage::DaneEe,
            selector: TlsaSelector::Certificate,
            matching_type: TlsaMatchingType::Sha256,
            data: digest(&SHA256, certificate).as_ref().into(),
        })
    }

    #[tokio::test]
    async fn records_must_fit_the_certificate() {
        let test = Test::new();
        let domain = DnsName::parse("example.test").unwrap();
        test.dns
            .add("example.test", mx(10, "mail.example.test"))
            .add("mail.example.test", RecordData::A([198, 51, 100, 7].into()));
        let found = async || {
            let hosts = mx::ask(&test.site, &domain).await;
            let found = examine(&test.site, &hosts).await;
            found.first().map(|finding| finding.severity)
        };
        assert_eq!(found().await, None);
        let name = "_25._tcp.mail.example.test";
        test.dns.add(name, record(b"an old one"));
        assert_eq!(found().await, Some(Severity::Advice));
        test.dns.set_dnssec_status(name, DnssecStatus::Secure);
        assert_eq!(found().await, Some(Severity::Broken));
        test.dns.add(name, record(&test.site.chain[0]));
        assert_eq!(found().await, Some(Severity::Good));
    }
}
