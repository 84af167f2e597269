//! Checks a domain's DMARC policy (RFC 9989).

use std::time::Duration;

use mailrook_admin_api::{Finding, Severity};
use mailrook_dns::DnsName;
use mailrook_mailauth::{
    DmarcLookupResult, DmarcPolicyAction, DmarcTreeWalk, organisational_domain, tree_walk_names,
};

use super::{SiteFacts, findings_builder::FindingsBuilder};

/// Timeout for the whole DNS tree walk; an administrator is waiting for the result.
const PATIENCE: Duration = Duration::from_secs(15);

pub(super) async fn examine(site: &SiteFacts, domain: &DnsName) -> Vec<Finding> {
    judge(domain, &DmarcTreeWalk::look_up(&*site.dns, &[domain], PATIENCE).await)
}

fn judge(domain: &DnsName, tree: &DmarcTreeWalk) -> Vec<Finding> {
    let mut notes = FindingsBuilder::new("dmarc", domain);
    let example =
        |at: &DnsName| format!("_dmarc.{at}. TXT \"v=DMARC1; p=none; rua=mailto:postmaster@{at}\"");
    // Find the most specific name that has a record, or whose lookup failed.
    let mut said = tree_walk_names(domain).filter_map(|name| {
        let entry = tree.entry(&name)?;
        let is_silent = match entry {
            DmarcLookupResult::NotFound { .. } => true,
            // Ignore a failed lookup at a top-level domain: it affects all domains under it alike.
            DmarcLookupResult::LookupFailed(_) => name.parent().is_none(),
            _ => false,
        };
        (!is_silent).then_some((name, entry))
    });
    match said.next() {
        None => notes.add(
            Severity::Warning,
            format!(
                "{domain} has no DMARC record: large providers require one from bulk senders, and \
             anyone can spoof the domain."
            ),
            format!("Publish: {}", example(&organisational_domain(domain))),
        ),
        Some((at, DmarcLookupResult::LookupFailed(error))) => {
            notes.unknown(&format!("_dmarc.{at}"), error)
        }
        Some((at, DmarcLookupResult::InvalidRecord)) => notes.add(
            Severity::Broken,
            format!("The DMARC record at _dmarc.{at} is invalid, so receivers ignore it."),
            format!("Example of a valid record: {}", example(&at)),
        ),
        Some((at, DmarcLookupResult::MultipleRecords(records))) => notes.add(
            Severity::Broken,
            format!("_dmarc.{at} has {records} DMARC records, so receivers ignore all of them."),
            "Remove all but one.",
        ),
        Some((_, DmarcLookupResult::Record(_) | DmarcLookupResult::NotFound { .. })) => {
            judge_policy(&mut notes, domain, tree);
        }
    }
    notes.into_findings()
}

fn judge_policy(notes: &mut FindingsBuilder, domain: &DnsName, tree: &DmarcTreeWalk) {
    let Some((at, record)) = tree.applicable_policy(domain) else {
        return;
    };
    let (tag, policy) = match at == *domain {
        true => ("p", record.policy),
        false => ("sp", record.subdomain_policy),
    };
    if policy == DmarcPolicyAction::None {
        notes.add(
            Severity::Advice,
            format!("The DMARC record at _dmarc.{at} does not enforce a policy ({tag}=none)."),
            // RFC 9989 §7.4: `reject` is not for domains whose users post to mailing lists.
            format!("Once DMARC reports show that all the domain's mail passes, set {tag}=quarantine; use \
             {tag}=reject only if its users do not post to mailing lists."),
        );
    } else if record.is_test {
        notes.add(
            Severity::Advice,
            format!(
                "The DMARC record at _dmarc.{at} is in test mode (t=y): receivers apply a weaker \
             policy than it states."
            ),
            "Once DMARC reports show that all the domain's mail passes, remove t=y.",
        );
    } else {
        notes.good(format!("{domain} has the DMARC policy {}.", policy.name()));
    }
}

#[cfg(test)]
mod tests {
    use mailrook_dns::resolve::{LookupError, QueryType};

    use super::{super::testing::*, *};

    #[tokio::test]
    async fn one_record_that_can_be_read() {
        let domain = DnsName::parse("mail.example.com").unwrap();
        for (records, severity) in [
            (&[][..], Severity::Warning),
            (&["v=DMARC1; p=reject"], Severity::Good),
            (&["v=DMARC1; p=none; rua=mailto:a@example.com"], Severity::Advice),
            // The subdomain policy applies.
            (&["v=DMARC1; p=reject; sp=none"], Severity::Advice),
            (&["v=DMARC1; p=reject; t=y"], Severity::Advice),
            (&["v=DMARC1; p=rejct"], Severity::Broken),
            (&["v=DMARC1; p=reject", "v=DMARC1; p=none"], Severity::Broken),
        ] {
            let test = Test::new();
            // A TXT record from a wildcard is not a DMARC record.
            test.dns.add("_dmarc.mail.example.com", txt("v=spf1 -all"));
            for record in records {
                test.dns.add("_dmarc.example.com", txt(record));
            }
            let found = examine(&test.site, &domain).await;
            assert_eq!((found.len(), found[0].severity), (1, severity), "{records:?}: {found:?}");
        }
        let test = Test::new();
        test.dns.fail("_dmarc.mail.example.com", QueryType::Txt, LookupError::Timeout);
        assert_eq!(examine(&test.site, &domain).await[0].severity, Severity::Unknown);
    }
}
