//! Checks a domain's MX records and the hosts that they name.

use mailrook_admin_api::{Finding, Severity};
use mailrook_dns::{
    DnsName,
    resolve::{LookupError, QueryType},
};

use super::{SiteFacts, findings_builder::FindingsBuilder, site::ResolvedAddresses};

/// Maximum number of MX hosts to check; senders try only a few.
const HOSTS_MAX: usize = 16;

/// Result of a domain's MX lookup.
pub(super) enum MxLookup {
    /// The MX hosts, in order of preference.
    Known(Vec<MailHost>),
    /// No MX records, so mail goes to the domain's own addresses (implicit MX, RFC 5321 §5.1).
    Itself(ResolvedAddresses),
    /// Null MX: the domain accepts no mail (RFC 7505).
    Refused,
    /// The domain does not exist.
    NoName,
    /// The lookup failed.
    Unknown(LookupError),
}

/// An MX host.
pub(super) struct MailHost {
    pub name: DnsName,
    /// True if the name is a CNAME, which an MX record must not point to.
    pub is_alias: bool,
    pub addresses: ResolvedAddresses,
    /// True if the host belongs to this site.
    pub is_ours: bool,
}

impl MxLookup {
    /// Returns the MX hosts that belong to this site.
    pub fn ours(&self) -> impl Iterator<Item = &MailHost> {
        self.known().iter().filter(|host| host.is_ours)
    }

    pub fn known(&self) -> &[MailHost] {
        match self {
            MxLookup::Known(hosts) => hosts,
            _ => &[],
        }
    }
}

pub(super) async fn ask(site: &SiteFacts, domain: &DnsName) -> MxLookup {
    let dns = &*site.dns;
    let answer = match dns.lookup(domain, QueryType::Mx).await {
        Ok(answer) => answer,
        Err(LookupError::NxDomain { .. }) => return MxLookup::NoName,
        Err(LookupError::NoData { .. }) => {
            return MxLookup::Itself(ResolvedAddresses::of(dns, domain).await);
        }
        Err(error) => return MxLookup::Unknown(error),
    };
    let mut records: Vec<_> = answer.mx_records().collect();
    records.sort_unstable();
    if let [only] = records[..]
        && only.exchange.is_root()
    {
        return MxLookup::Refused;
    }
    let mut hosts = Vec::new();
    for record in records.into_iter().take(HOSTS_MAX) {
        let name = record.exchange.clone();
        let addresses = ResolvedAddresses::of(dns, &name).await;
        hosts.push(MailHost {
            is_alias: dns.lookup(&name, QueryType::Cname).await.is_ok(),
            is_ours: site.has(&name, &addresses.found),
            name,
            addresses,
        });
    }
    MxLookup::Known(hosts)
}

pub(super) fn judge(site: &SiteFacts, domain: &DnsName, hosts: &MxLookup) -> Vec<Finding> {
    let mut notes = FindingsBuilder::new("mx", domain);
    let publish = format!("Publish: {domain}. MX 10 {}.", site.hostname);
    match hosts {
        MxLookup::Known(hosts) => {
            judge_hosts(&mut notes, domain, hosts, &publish);
        }
        MxLookup::Itself(addresses) if site.has(domain, &addresses.found) => notes.add(
            Severity::Advice,
            format!("{domain} has no MX record; mail arrives only because the domain itself resolves to this server."),
            publish,
        ),
        MxLookup::Itself(_) => notes.add(
            Severity::Broken,
            format!("{domain} has no MX record, and does not resolve to this server: its mail does not arrive."),
            publish,
        ),
        MxLookup::Refused => notes.add(
            Severity::Broken,
            format!("{domain} has a null MX record, so senders deliver no mail to it."),
            publish,
        ),
        MxLookup::NoName => notes.add(
            Severity::Broken,
            format!("{domain} does not exist in the DNS: it receives no mail, and mail from it is rejected."),
            format!("Register the domain, or correct its name servers. {publish}"),
        ),
        MxLookup::Unknown(error) => notes.unknown(&format!("The MX records of {domain}"), error),
    }
    notes.into_findings()
}

fn judge_hosts(notes: &mut FindingsBuilder, domain: &DnsName, hosts: &[MailHost], publish: &str) {
    let ours: Vec<&str> =
        hosts.iter().filter(|host| host.is_ours).map(|host| host.name.as_str()).collect();
    let names: Vec<&str> = hosts.iter().map(|host| host.name.as_str()).collect();
    match ours.is_empty() {
        true => notes.add(
            Severity::Broken,
            format!("Mail for {domain} goes to {}, which is not this site.", names.join(", ")),
            format!("{publish} If that host relays mail to this server, just add it to outgoing.own_names."),
        ),
        false => notes.good(format!("Mail for {domain} is delivered to {}.", ours.join(", "))),
    }
    for MailHost { name, is_alias, addresses, .. } in hosts {
        match (addresses.found.is_empty(), &addresses.trouble) {
            (true, Some(error)) => notes.unknown(name, error),
            (true, None) => notes.add(
                if hosts.len() == 1 { Severity::Broken } else { Severity::Warning },
                format!("The MX host {name} has no address."),
                format!("Publish an A or AAAA record for {name}, or remove that MX record."),
            ),
            (false, _) => {}
        }
        if *is_alias {
            notes.add(
                Severity::Warning,
                format!("The MX host {name} is an alias (CNAME), which is not allowed in an MX record; \
                 some senders will not deliver to it."),
                format!("Replace the CNAME of {name} with address records, or put its canonical name in \
                 the MX record (RFC 2181 §10.3)."),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use mailrook_dns::resolve::RecordData;

    use super::{super::testing::*, *};

    async fn found(test: &Test) -> Vec<Severity> {
        let domain = DnsName::parse("example.test").unwrap();
        let findings = judge(&test.site, &domain, &ask(&test.site, &domain).await);
        findings.iter().map(|finding| finding.severity).collect()
    }

    #[tokio::test]
    async fn mail_must_find_its_way_here() {
        let test = Test::new();
        assert_eq!(found(&test).await, [Severity::Broken], "no such name");
        test.dns.add("example.test", RecordData::A([203, 0, 113, 80].into()));
        assert_eq!(found(&test).await, [Severity::Broken], "a web server's address");
        test.dns.add("example.test", RecordData::A([198, 51, 100, 7].into()));
        assert_eq!(found(&test).await, [Severity::Advice], "our address");

        test.dns
            .add("example.test", mx(10, "mx.else.test"))
            .add("mx.else.test", RecordData::A([203, 0, 113, 1].into()));
        assert_eq!(found(&test).await, [Severity::Broken], "another system");
        test.dns.add("example.test", mx(20, "mail.example.test"));
        assert_eq!(found(&test).await, [Severity::Good, Severity::Warning], "ours has no address");
        test.dns.add("mail.example.test", RecordData::A([198, 51, 100, 7].into()));
        assert_eq!(found(&test).await, [Severity::Good]);
        let alias = RecordData::Cname(DnsName::parse("mail.example.test").unwrap());
        test.dns.add("example.test", mx(5, "mx.example.test")).add("mx.example.test", alias);
        assert_eq!(found(&test).await, [Severity::Good, Severity::Warning], "an alias");
    }

    #[tokio::test]
    async fn a_domain_may_say_that_it_takes_no_mail_or_nothing() {
        let test = Test::new();
        test.dns.add(
            "example.test",
            RecordData::Mx(mailrook_dns::resolve::MxRecord {
                preference: 0,
                exchange: DnsName::root(),
            }),
        );
        assert_eq!(found(&test).await, [Severity::Broken]);
        test.dns.fail("example.test", QueryType::Mx, LookupError::Timeout);
        assert_eq!(found(&test).await, [Severity::Unknown]);
    }
}
