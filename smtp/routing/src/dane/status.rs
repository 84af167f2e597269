//! Looks up whether DANE applies to a host, and its TLSA records.

use mailrook_dns::{
    DnsName,
    resolve::{DnssecStatus, LookupError, QueryType, Resolve},
    tlsa::{TlsaRecord, strongest_usable_records},
};

use crate::route::MailHost;

/// Maximum number of TLSA records read per host. Sites publish a handful.
pub const RECORDS_MAX: usize = 32;

/// DANE status of a host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DaneStatus {
    /// DANE does not apply: the host was found without DNSSEC, or has no TLSA records (RFC 7672 §2.1).
    NotApplicable,
    /// TLSA records exist, but none is usable for SMTP: TLS is required, but DANE cannot verify the
    /// certificate (RFC 7672 §2.2).
    NoUsableRecords,
    /// The host's certificate must match one of these records.
    Records {
        /// Usable records, at least one.
        records: Vec<TlsaRecord>,
        /// TLSA base domain: the primary name accepted in a certificate issued by a DANE trust
        /// anchor.
        base_domain: DnsName,
    },
    /// The lookup failed or was bogus: the host must not be used until it succeeds (RFC 7672 §2.1).
    LookupFailed(LookupError),
}

/// Looks up a host's TLSA records. `mx` is the DNSSEC status of the MX records that named the host; a host from the
/// operator's route counts as [`DnssecStatus::Secure`].
pub async fn look_up_dane_status(
    resolver: &dyn Resolve,
    host: &MailHost,
    mx: DnssecStatus,
) -> DaneStatus {
    if !mx.is_secure() {
        return DaneStatus::NotApplicable;
    }
    let (Some(name), Ok(addresses)) = (&host.name, &host.addresses) else {
        return DaneStatus::NotApplicable;
    };
    let is_alias = addresses.canonical_name != *name;
    let bases = match (addresses.security.is_secure(), is_alias) {
        (true, false) => vec![name],
        // RFC 7672 §2.2.2: try the CNAME target first, then the original name.
        (true, true) => vec![&addresses.canonical_name, name],
        // RFC 7672 §2.2.2, "Insecure CNAME": a signed CNAME may resolve to unsigned address
        // records.
        (false, true) => match resolver.lookup(name, QueryType::Cname).await {
            Ok(alias) if alias.security.is_secure() => vec![name],
            Err(error) if !error.is_not_found() => return DaneStatus::LookupFailed(error),
            _ => return DaneStatus::NotApplicable,
        },
        // Skip the TLSA lookup: some DNS servers for unsigned zones never respond to it, which
        // would delay mail (RFC 7672 §2.2).
        (false, false) => return DaneStatus::NotApplicable,
    };
    for base in bases {
        match look_up_tlsa_records(resolver, base, host.port).await {
            DaneStatus::NotApplicable => {}
            found => return found,
        }
    }
    DaneStatus::NotApplicable
}

async fn look_up_tlsa_records(resolver: &dyn Resolve, base: &DnsName, port: u16) -> DaneStatus {
    let Ok(name) = base.with_prefix(&format!("_{port}._tcp")) else {
        return DaneStatus::NotApplicable;
    };
    match resolver.lookup(&name, QueryType::Tlsa).await {
        Ok(answer) if answer.security.is_secure() => {
            let all: Vec<TlsaRecord> = answer.tlsa_records().take(RECORDS_MAX).cloned().collect();
            let records = strongest_usable_records(&all);
            match records.is_empty() {
                true => DaneStatus::NoUsableRecords,
                false => DaneStatus::Records { records, base_domain: base.clone() },
            }
        }
        Ok(_) => DaneStatus::NotApplicable,
        Err(error) if error.is_not_found() => DaneStatus::NotApplicable,
        Err(error) => DaneStatus::LookupFailed(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::route::{HostAddresses, MailRoute, MailRouteSettings, find_destination};
    use mailrook_dns::{
        resolve::RecordData,
        tlsa::{TlsaMatchingType, TlsaSelector, TlsaUsage},
    };
    use mailrook_test_dns::FakeResolver;

    fn record(length: usize) -> TlsaRecord {
        TlsaRecord {
            usage: TlsaUsage::DaneEe,
            selector: TlsaSelector::PublicKey,
            matching_type: TlsaMatchingType::Sha256,
            data: vec![7; length].into(),
        }
    }

    fn zone() -> FakeResolver {
        let dns = FakeResolver::new();
        dns.add("mx.test", RecordData::A([192, 0, 2, 1].into()))
            .set_dnssec_status("mx.test", DnssecStatus::Secure)
            .set_dnssec_status("_25._tcp.mx.test", DnssecStatus::Secure);
        dns
    }

    /// `alias.test`, whose addresses are known and unsigned.
    fn alias_host() -> MailHost {
        MailHost {
            name: DnsName::parse("alias.test").ok(),
            preference: 0,
            port: 25,
            addresses: Ok(HostAddresses {
                addresses: vec![[192, 0, 2, 1].into()],
                canonical_name: DnsName::parse("mx.test").unwrap(),
                security: DnssecStatus::Insecure,
            }),
        }
    }

    async fn status(dns: &FakeResolver, host: &str, mx: DnssecStatus) -> DaneStatus {
        let route = MailRoute::host(DnsName::parse(host).unwrap());
        let settings = MailRouteSettings::default();
        let found = find_destination(dns, "example.test", Some(&route), &settings);
        look_up_dane_status(dns, &found.await.unwrap().hosts[0], mx).await
    }

    #[tokio::test]
    async fn it_applies_where_all_is_signed() {
        let dns = zone();
        dns.add("_25._tcp.mx.test", RecordData::Tlsa(record(32)));
        let DaneStatus::Records { records, base_domain } =
            status(&dns, "mx.test", DnssecStatus::Secure).await
        else {
            panic!("records");
        };
        assert_eq!((records, base_domain.as_str()), (vec![record(32)], "mx.test"));
        for mx in [DnssecStatus::Insecure, DnssecStatus::Indeterminate] {
            assert_eq!(status(&dns, "mx.test", mx).await, DaneStatus::NotApplicable);
        }
        dns.set_dnssec_status("_25._tcp.mx.test", DnssecStatus::Insecure);
        let insecure = status(&dns, "mx.test", DnssecStatus::Secure).await;
        assert_eq!(insecure, DaneStatus::NotApplicable);
    }

    #[tokio::test]
    async fn addresses_that_are_not_signed_are_not_asked_about() {
        let dns = zone();
        dns.add("_25._tcp.mx.test", RecordData::Tlsa(record(32)))
            .set_dnssec_status("mx.test", DnssecStatus::Insecure);
        let insecure = status(&dns, "mx.test", DnssecStatus::Secure).await;
        assert_eq!(insecure, DaneStatus::NotApplicable);
        assert!(dns.queries().iter().all(|(_, kind)| *kind != QueryType::Tlsa));
    }

    #[tokio::test]
    async fn nothing_usable_is_not_nothing() {
        let dns = zone();
        dns.add("_25._tcp.mx.test", RecordData::Tlsa(record(31)));
        assert_eq!(
            status(&dns, "mx.test", DnssecStatus::Secure).await,
            DaneStatus::NoUsableRecords
        );
    }

    #[tokio::test]
    async fn what_cannot_be_asked_is_not_absent() {
        for error in [LookupError::Bogus, LookupError::Timeout] {
            let dns = zone();
            dns.fail("_25._tcp.mx.test", QueryType::Tlsa, error.clone());
            let unknown = status(&dns, "mx.test", DnssecStatus::Secure).await;
            assert_eq!(unknown, DaneStatus::LookupFailed(error));
        }
    }

    #[tokio::test]
    async fn an_alias_is_asked_where_it_leads_and_then_itself() {
        let dns = zone();
        dns.add("alias.test", RecordData::Cname(DnsName::parse("mx.test").unwrap()))
            .set_dnssec_status("alias.test", DnssecStatus::Secure)
            .add("_25._tcp.alias.test", RecordData::Tlsa(record(32)))
            .set_dnssec_status("_25._tcp.alias.test", DnssecStatus::Secure);
        let base = |status| match status {
            DaneStatus::Records { base_domain, .. } => base_domain.as_str().to_owned(),
            other => panic!("{other:?}"),
        };
        let secure = DnssecStatus::Secure;
        assert_eq!(base(status(&dns, "alias.test", secure).await), "alias.test");
        dns.add("_25._tcp.mx.test", RecordData::Tlsa(record(32)));
        assert_eq!(base(status(&dns, "alias.test", secure).await), "mx.test");
        // A signed name that leads into an unsigned zone has records of its own.
        dns.set_dnssec_status("mx.test", DnssecStatus::Insecure);
        assert_eq!(base(status(&dns, "alias.test", secure).await), "alias.test");
        dns.fail("alias.test", QueryType::Cname, LookupError::Timeout);
        let unknown = look_up_dane_status(&dns, &alias_host(), secure).await;
        assert_eq!(unknown, DaneStatus::LookupFailed(LookupError::Timeout));
        dns.clear("alias.test", QueryType::Cname)
            .add("alias.test", RecordData::Cname(DnsName::parse("mx.test").unwrap()));
        dns.set_dnssec_status("alias.test", DnssecStatus::Insecure);
        assert_eq!(status(&dns, "alias.test", secure).await, DaneStatus::NotApplicable);
    }
}
