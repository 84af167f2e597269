//! Checks that a domain's MTA-STS policy can be fetched, and lists the domain's MX hosts
//! (RFC 8461).

use mailrook_admin_api::{Finding, Severity};
use mailrook_dns::{DnsName, https::HttpsError, resolve::QueryType};
use mailrook_routing::mta_sts::{MtaStsMode, MtaStsPolicy, MtaStsRecord};

use super::{SiteFacts, findings_builder::FindingsBuilder, mx::MxLookup};

pub(super) async fn examine(site: &SiteFacts, domain: &DnsName, hosts: &MxLookup) -> Vec<Finding> {
    let mut notes = FindingsBuilder::new("mta-sts", domain);
    let Ok(name) = domain.with_prefix("_mta-sts") else {
        return Vec::new();
    };
    let record = match site.dns.lookup(&name, QueryType::Txt).await {
        Ok(answer) => MtaStsRecord::from_txt_records(answer.txt_records()),
        Err(error) if error.is_not_found() => {
            notes.add(
                Severity::Advice,
                format!("{domain} has no MTA-STS policy: an attacker on the path can strip TLS and read \
                 its inbound mail."),
                format!("Publish {name}. TXT \"v=STSv1; id=1\", and a policy at https://mta-sts.{domain}/.well-known/mta-sts.txt."),
            );
            return notes.into_findings();
        }
        Err(error) => {
            notes.unknown(&name, &error);
            return notes.into_findings();
        }
    };
    if record.is_none() {
        notes.add(
            Severity::Warning,
            format!("The record at {name} is invalid or duplicated, so senders ignore the MTA-STS policy."),
            "Example of a valid record: \"v=STSv1; id=1\". Change the id whenever the policy changes.",
        );
        return notes.into_findings();
    }
    match site.policies.fetch(domain).await {
        Ok(text) => judge(&mut notes, domain, hosts, &text),
        Err(error) => told(&mut notes, domain, &error),
    }
    notes.into_findings()
}

fn told(notes: &mut FindingsBuilder, domain: &DnsName, error: &HttpsError) {
    notes.add(
        Severity::Warning,
        format!("{domain} announces an MTA-STS policy, but it cannot be fetched: {error}."),
        format!(
            "https://mta-sts.{domain}/.well-known/mta-sts.txt must return status 200 and \
             text/plain, with a certificate valid for mta-sts.{domain}."
        ),
    );
}

fn judge(notes: &mut FindingsBuilder, domain: &DnsName, hosts: &MxLookup, text: &[u8]) {
    let policy = match MtaStsPolicy::parse(text) {
        Ok(policy) => policy,
        Err(error) => {
            notes.add(
                Severity::Warning,
                format!(
                    "The MTA-STS policy of {domain} is invalid, so senders ignore it: {error}."
                ),
                "RFC 8461 §3.2 has an example.",
            );
            return;
        }
    };
    let missing = hosts.known().iter().map(|host| &host.name).filter(|name| !policy.matches(name));
    let missing: Vec<String> = missing.map(ToString::to_string).collect();
    match policy.mode {
        MtaStsMode::None => notes.add(
            Severity::Advice,
            format!("The MTA-STS policy of {domain} is disabled (mode: none)."),
            "Set mode: testing, then mode: enforce once TLS reports show no failures.",
        ),
        _ if !missing.is_empty() => notes.add(
            if policy.mode == MtaStsMode::Enforce { Severity::Broken } else { Severity::Warning },
            format!("The MTA-STS policy of {domain} does not list {}: senders that enforce it will not deliver there.", missing.join(", ")),
            format!("Add to the policy: mx: {}. Then change the id in the record at _mta-sts.{domain}.", missing.join(", mx: ")),
        ),
        MtaStsMode::Testing => notes.add(
            Severity::Advice,
            format!("The MTA-STS policy of {domain} matches its MX hosts, but is in testing mode."),
            "Once TLS reports show no failures, set `web.mta_sts = \"enforce\"`, or `mode: enforce` if another server hosts the policy.",
        ),
        MtaStsMode::Enforce => notes.good(format!("{domain} requires TLS for inbound mail (MTA-STS mode: enforce).")),
    }
}

#[cfg(test)]
mod tests {
    use mailrook_dns::resolve::RecordData;

    use super::{
        super::{mx, testing::*},
        *,
    };

    #[tokio::test]
    async fn a_policy_must_be_there_and_name_the_servers() {
        let domain = DnsName::parse("example.test").unwrap();
        let fits = "version: STSv1\nmode: enforce\nmx: mail.example.test\nmax_age: 86400\n";
        for (policy, severity) in [
            (Err(HttpsError::Status(404)), Severity::Warning),
            (Ok(fits.to_owned()), Severity::Good),
            (Ok(fits.replace("enforce", "testing")), Severity::Advice),
            (Ok(fits.replace("mail.", "old.")), Severity::Broken),
            (Ok(fits.replace("mail.", "old.").replace("enforce", "testing")), Severity::Warning),
            (Ok("nonsense".to_owned()), Severity::Warning),
        ] {
            let text = format!("{policy:?}");
            let test = Test::with_policy(policy);
            test.dns
                .add("example.test", mx(10, "mail.example.test"))
                .add("mail.example.test", RecordData::A([198, 51, 100, 7].into()))
                .add("_mta-sts.example.test", txt("v=STSv1; id=1"));
            let hosts = mx::ask(&test.site, &domain).await;
            let found = examine(&test.site, &domain, &hosts).await;
            assert_eq!((found.len(), found[0].severity), (1, severity), "{text}: {found:?}");
            if severity == Severity::Advice {
                let advice = found[0].advice.as_deref().unwrap();
                assert!(advice.contains("web.mta_sts"), "{advice}");
            }
        }
        let test = Test::new();
        let found = examine(&test.site, &domain, &MxLookup::NoName).await;
        assert_eq!(found[0].severity, Severity::Advice);
        test.dns.add("_mta-sts.example.test", txt("v=STSv1"));
        let found = examine(&test.site, &domain, &MxLookup::NoName).await;
        assert_eq!(found[0].severity, Severity::Warning);
    }
}
