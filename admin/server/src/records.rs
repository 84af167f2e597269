//! DNS records that a domain publishes so that it receives mail, its outbound mail authenticates,
//! and mail clients find the servers.

use mailrook_admin_api::{DkimKey, DkimRotationStep, DnsRecord, ServerStatus};
use mailrook_mailauth::{DkimKeyError, DkimKeyState, DomainDkimKeys};
use mailrook_types::{Domain, NodeRole};

/// Name in `[listen]` of the service for mail from remote hosts.
const SMTP: &str = "smtp";

/// Services that mail clients discover by SRV record (RFC 6186, RFC 8314 §5.1, RFC 5804 §1.8),
/// with priority and port. Implicit TLS is preferred.
const SERVICES: [(&str, u8, u16); 7] = [
    ("submissions", 0, 465),
    ("submission", 10, 587),
    ("imaps", 0, 993),
    ("imap", 10, 143),
    ("pop3s", 20, 995),
    ("pop3", 30, 110),
    ("managesieve", 0, 4190),
];

/// One of the site's mail servers, with its services.
pub(super) struct SiteHost {
    pub name: Domain,
    /// The host's services, named as in `[listen]`.
    pub services: Vec<String>,
}

impl SiteHost {
    /// Lists the hosts in a node's status, starting with that node.
    pub fn all(status: ServerStatus) -> Vec<SiteHost> {
        let listeners = status.listeners.into_iter();
        let own: Vec<String> = listeners.map(|listener| listener.service).collect();
        // Assume that a service disabled on this node, such as POP3, is disabled on all nodes. This
        // node can only tell for its own roles.
        let is_offered = |service: &str, role: NodeRole| {
            let of_role = |own: &String| NodeRole::for_service(own) == Some(role);
            !own.iter().any(of_role) || own.iter().any(|own| own == service)
        };
        let mut hosts = vec![SiteHost { name: status.hostname, services: own.clone() }];
        for node in status.cluster.into_iter().flat_map(|cluster| cluster.nodes) {
            // A node's name is its DNS name unless a different name was configured.
            let Ok(name) = Domain::parse(&node.name) else {
                continue;
            };
            if !name.as_str().contains('.') || hosts.iter().any(|known| known.name == name) {
                continue;
            }
            let all = SERVICES.iter().map(|(service, ..)| *service).chain([SMTP]);
            let served = all.filter(|service| {
                NodeRole::for_service(service)
                    .is_some_and(|role| node.has_role(role) && is_offered(service, role))
            });
            hosts.push(SiteHost { name, services: served.map(str::to_owned).collect() });
        }
        hosts
    }

    fn serves(&self, service: &str) -> bool {
        self.services.iter().any(|served| served == service)
    }

    /// True if the host sends outbound mail, as every host that accepts mail does.
    fn sends(&self) -> bool {
        let mut services = self.services.iter();
        services.any(|service| NodeRole::for_service(service) == Some(NodeRole::Front))
    }
}

/// Hosts that accept mail from remote hosts, in the same order on every node.
pub fn mx_hosts(mut status: ServerStatus) -> Vec<Domain> {
    let nodes = status.cluster.iter_mut();
    for node in nodes.flat_map(|cluster| &mut cluster.nodes) {
        // A node that is draining its replicas accepts mail until it is removed.
        if node.state == "draining" {
            node.state = "active".to_owned();
        }
    }
    let hosts = SiteHost::all(status).into_iter();
    let taking = hosts.filter(|host| host.serves(SMTP));
    let mut names: Vec<Domain> = taking.map(|host| host.name).collect();
    names.sort();
    names
}

/// Public HTTPS site, which serves each domain's autoconfiguration files and MTA-STS policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicSite {
    /// Host name of the site.
    pub host: Domain,
    /// Mode of the MTA-STS policies; `None` if none are served.
    pub mta_sts: Option<&'static str>,
}

/// Subdomain labels under each mail domain that resolve to the public HTTPS site.
const AUTOCONFIG: &str = "autoconfig";
const MTA_STS: &str = "mta-sts";

impl PublicSite {
    /// Host names that serve a domain's autoconfiguration files and MTA-STS policy; each needs a
    /// certificate.
    pub fn document_hosts(&self, domain: &Domain) -> Vec<Domain> {
        let prefixes = [Some(AUTOCONFIG), self.mta_sts.map(|_| MTA_STS)];
        let host = |prefix| Domain::parse(&format!("{prefix}.{domain}")).ok();
        prefixes.into_iter().flatten().filter_map(host).collect()
    }

    /// DNS records for the autoconfiguration and MTA-STS policy of a domain whose MX hosts are
    /// `mx_hosts`.
    pub(super) fn records(&self, domain: &Domain, mx_hosts: &[Domain]) -> Vec<DnsRecord> {
        let alias = |prefix: &str, purpose: &str| DnsRecord {
            name: format!("{prefix}.{domain}"),
            kind: "CNAME".to_owned(),
            value: format!("{}.", self.host),
            purpose: purpose.to_owned(),
        };
        let mut records = vec![
            alias(
                AUTOCONFIG,
                "autoconfiguration for Thunderbird and other mail clients; needs a certificate for this name",
            ),
            DnsRecord {
                name: format!("_autodiscover._tcp.{domain}"),
                kind: "SRV".to_owned(),
                value: format!("0 1 443 {}.", self.host),
                purpose: "Autodiscover for Outlook".to_owned(),
            },
            // RFC 8620 §2.2
            DnsRecord {
                name: format!("_jmap._tcp.{domain}"),
                kind: "SRV".to_owned(),
                value: format!("0 1 443 {}.", self.host),
                purpose: "service discovery for JMAP clients".to_owned(),
            },
        ];
        if let Some(mode) = self.mta_sts {
            let purpose = "host of the MTA-STS policy, which asks senders to use verified TLS; needs a \
             certificate for this name";
            records.push(alias(MTA_STS, purpose));
            records.push(DnsRecord {
                name: format!("_mta-sts.{domain}"),
                kind: "TXT".to_owned(),
                value: format!("v=STSv1; id={}", policy_id(mode, mx_hosts)),
                purpose:
                    "MTA-STS policy ID; changes with the policy, so that senders fetch it again"
                        .to_owned(),
            });
        }
        records
    }
}

/// ID of an MTA-STS policy, derived from its content (RFC 8461 §3.1: up to 32 letters and digits).
fn policy_id(mode: &str, hosts: &[Domain]) -> String {
    let mut hasher = blake3::Hasher::new();
    hasher.update(mode.as_bytes());
    for host in hosts {
        hasher.update(b" ").update(host.as_str().as_bytes());
    }
    hasher.finalize().to_hex()[..16].to_owned()
}

/// SPF records for the sending hosts inside a domain. Receivers check a bounce by its HELO name (RFC 7208 §2.4).
pub(super) fn host_spf_records(domain: &Domain, hosts: &[SiteHost]) -> Vec<DnsRecord> {
    let suffix = format!(".{domain}");
    let inside = hosts.iter().filter(|host| host.sends() && host.name.as_str().ends_with(&suffix));
    inside
        .map(|host| DnsRecord {
            name: host.name.to_string(),
            kind: "TXT".to_owned(),
            // Any node may send a bounce that another node generated.
            value: format!("v=spf1 a redirect={domain}"),
            purpose: "SPF for this server's hostname, which applies to its bounces".to_owned(),
        })
        .collect()
}

/// Returns all DNS records for a domain that `hosts` serve.
pub(super) fn publish(
    keys: &DomainDkimKeys,
    hosts: &[SiteHost],
) -> Result<Vec<DnsRecord>, DkimKeyError> {
    let domain = keys.domain();
    let record = |name: String, kind: &str, value: String, purpose: &str| DnsRecord {
        name,
        kind: kind.to_owned(),
        value,
        purpose: purpose.to_owned(),
    };
    let own = domain.to_string();
    let mut records = Vec::new();
    for host in hosts.iter().filter(|host| host.serves(SMTP)) {
        records.push(record(
            own.clone(),
            "MX",
            format!("10 {}.", host.name),
            "mail server for the domain (MX)",
        ));
    }
    let others = hosts.iter().filter(|host| host.sends() && !host.serves(SMTP));
    let others: String = others.map(|host| format!(" a:{}", host.name)).collect();
    let spf = format!("v=spf1 mx{others} -all");
    let purpose = "hosts allowed to send the domain's mail (SPF): only this site's servers; add others before -all";
    records.push(record(own.clone(), "TXT", spf, purpose));
    for key in keys.keys() {
        let purpose = match key.state {
            DkimKeyState::Next => {
                "next DKIM signing key; once this record is visible in DNS, run: mailrook domain dkim activate"
            }
            DkimKeyState::Active => "active DKIM signing key",
            DkimKeyState::Retired => {
                "retired DKIM key, kept for mail still in transit; after a week, run: mailrook domain dkim remove"
            }
        };
        records.push(record(key.record_name(domain), "TXT", key.record()?, purpose));
    }
    let policy = format!("v=DMARC1; p=none; rua=mailto:postmaster@{domain}");
    let purpose = "policy for mail that passes neither SPF nor DKIM (DMARC); use p=quarantine once reports show \
     that none of your mail fails";
    records.push(record(format!("_dmarc.{domain}"), "TXT", policy, purpose));
    let reports = format!("v=TLSRPTv1; rua=mailto:postmaster@{domain}");
    let purpose = "address for reports of TLS failures (TLSRPT)";
    records.push(record(format!("_smtp._tls.{domain}"), "TXT", reports, purpose));
    for (service, priority, port) in SERVICES {
        for host in hosts.iter().filter(|host| host.serves(service)) {
            let value = format!("{priority} 1 {port} {}.", host.name);
            let (label, purpose) = match service {
                "managesieve" => ("sieve", "service discovery for Sieve editors (RFC 5804)"),
                _ => (service, "service discovery for mail clients (RFC 6186)"),
            };
            records.push(record(format!("_{label}._tcp.{domain}"), "SRV", value, purpose));
        }
    }
    Ok(records)
}

/// Adapts the DKIM records to an automatic key rotation, and omits the records that are no longer
/// needed.
pub(super) fn apply_rotation(records: &mut Vec<DnsRecord>, keys: &[DkimKey]) {
    records.retain_mut(|record| {
        let key = keys.iter().find(|key| key.name == record.name);
        match key.and_then(|key| key.rotation.as_ref()) {
            Some(DkimRotationStep::DeleteRecord) => return false,
            Some(DkimRotationStep::Publish { .. } | DkimRotationStep::Activate { .. }) => {
                let purpose = "next DKIM signing key; activated automatically a day after this record is visible in DNS";
                record.purpose = purpose.to_owned();
            }
            Some(DkimRotationStep::KeepRecord { until }) => {
                record.purpose = format!("retired DKIM key, needed until {until} for mail still in transit");
            }
            _ => {}
        }
        true
    });
}

#[cfg(test)]
mod tests {
    use mailrook_admin_api::zone_text;
    use mailrook_mailauth::DkimAlgorithm;
    use mailrook_types::Timestamp;

    use super::*;

    #[test]
    fn a_zone_to_paste() {
        let domain = Domain::parse("example.org").unwrap();
        let mut keys = DomainDkimKeys::from_stored(&domain, None).unwrap();
        keys.create("s1", DkimAlgorithm::Ed25519, DkimKeyState::Active, Timestamp(0)).unwrap();
        let host = |name, services: &[&str]| SiteHost {
            name: Domain::parse(name).unwrap(),
            services: services.iter().map(ToString::to_string).collect(),
        };
        let hosts = [
            host("mx1.example.net", &["smtp", "submissions"]),
            host("mx2.example.net", &["smtp"]),
            host("imap.example.net", &["imaps", "managesieve", "http"]),
            host("out.example.net", &["submission"]),
        ];
        let site = PublicSite {
            host: Domain::parse("mail.example.net").unwrap(),
            mta_sts: Some("testing"),
        };
        let documents = site.document_hosts(&domain);
        let documents: Vec<&str> = documents.iter().map(Domain::as_str).collect();
        assert_eq!(documents, ["autoconfig.example.org", "mta-sts.example.org"]);
        let mut records = publish(&keys, &hosts).unwrap();
        let mx_hosts = hosts.iter().filter(|host| host.serves(SMTP));
        let mx_hosts: Vec<Domain> = mx_hosts.map(|host| host.name.clone()).collect();
        records.extend(site.records(&domain, &mx_hosts));
        let text = zone_text(&records);
        let key = keys.keys()[0].record().unwrap();
        let lines = [
            "example.org.                    IN MX  10 mx1.example.net.",
            "example.org.                    IN MX  10 mx2.example.net.",
            "example.org.                    IN TXT \"v=spf1 mx a:out.example.net -all\"",
            &format!("s1._domainkey.example.org.      IN TXT \"{key}\""),
            "_submissions._tcp.example.org.  IN SRV 0 1 465 mx1.example.net.",
            "_imaps._tcp.example.org.        IN SRV 0 1 993 imap.example.net.",
            "_sieve._tcp.example.org.        IN SRV 0 1 4190 imap.example.net.",
            "_jmap._tcp.example.org.         IN SRV 0 1 443 mail.example.net.",
            "mta-sts.example.org.            IN CNAME mail.example.net.",
        ];
        for line in lines {
            assert!(text.lines().any(|found| found == line), "{line}\n{text}");
        }
        // Nobody is sent to where nobody listens.
        let counted = |kind: &str| text.matches(kind).count();
        assert_eq!((counted(" MX "), counted(" SRV ")), (2, 6));
        assert!(text.lines().all(|line| line.starts_with([';', 'a', 'e', 'm', 's', '_'])));
    }

    #[test]
    fn rotation_drops_a_record_only_after_its_grace_period() {
        let domain = Domain::parse("example.org").unwrap();
        let mut keys = DomainDkimKeys::from_stored(&domain, None).unwrap();
        keys.create("old", DkimAlgorithm::Ed25519, DkimKeyState::Retired, Timestamp(0)).unwrap();
        let is_listed = |days: i64| {
            let now = Timestamp::from_secs(days * 86_400);
            let described = crate::dkim::describe_keys(&keys, Some(&Default::default()), now);
            let mut records = publish(&keys, &[]).unwrap();
            apply_rotation(&mut records, &described.unwrap());
            records.iter().any(|record| record.name.starts_with("old."))
        };
        assert_eq!((is_listed(6), is_listed(7)), (true, false));
    }

    #[test]
    fn sending_hosts_inside_the_domain_get_spf() {
        let hosts = [
            ("mail.example.org", "smtp"),
            ("imap.example.org", "imaps"),
            ("mx.notexample.org", "smtp"),
            ("example.org", "smtp"),
        ];
        let hosts = hosts.map(|(name, service)| SiteHost {
            name: Domain::parse(name).unwrap(),
            services: vec![service.to_owned()],
        });
        let records = host_spf_records(&Domain::parse("example.org").unwrap(), &hosts);
        let records: Vec<_> =
            records.iter().map(|record| (&*record.name, &*record.value)).collect();
        assert_eq!(records, [("mail.example.org", "v=spf1 a redirect=example.org")]);
    }
}
