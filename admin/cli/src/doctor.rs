//! `mailrook doctor`

use std::collections::BTreeMap;

use clap::Args;
use futures::stream::{self, StreamExt, TryStreamExt};
use mailrook_admin_api::{AdminClient, AdminClientError, AdminRequest, Finding, Severity};
use mailrook_doctor::{self, SiteFacts};
use mailrook_types::Domain;
use serde::Serialize;

use super::{
    CliError, Context,
    output::{counted, one_line},
};

/// Maximum number of domains checked when none is specified. Each takes a second or two, about a
/// minute in total.
const DOMAINS_MAX: usize = 200;

/// Number of domains checked concurrently. Most of the time is spent waiting for DNS.
const DOMAINS_AT_ONCE: usize = 8;

/// Maximum displayed length of a finding; the longest ones contain the DNS record of an RSA key.
const FOUND_CHARS_MAX: usize = 2_000;

/// Arguments of `mailrook doctor`.
#[derive(Debug, Args)]
pub struct DoctorArguments {
    /// Check only this domain and the server itself; by default all local domains
    #[arg(value_parser = Domain::parse)]
    domain: Option<Domain>,
    /// Connect to this mail server to test that outbound port 25 is open
    #[arg(long = "test-outbound", value_parser = Domain::parse, value_name = "HOST")]
    try_out: Option<Domain>,
}

/// Findings of all checks.
#[derive(Debug, Default, Serialize)]
struct Diagnosis {
    findings: Vec<Finding>,
}

/// Runs the checks and prints the findings.
pub fn run(arguments: &DoctorArguments, context: &Context) -> Result<(), CliError> {
    let asked = context.ask_all(|client| async move { Ok(ask(&client, arguments).await) })?;
    let mut findings =
        match asked {
            Ok(findings) => findings,
            // A server that is still waiting for its store serves no other requests.
            Err(
                error @ (AdminClientError::Unreachable { .. } | AdminClientError::Unavailable(_)),
            ) if !context.is_remote() => without_server(arguments, &error, context)?,
            Err(error) => return Err(error.into()),
        };
    findings.sort_by_key(|finding| finding.severity);
    let diagnosis = Diagnosis { findings };
    context.output.print(&diagnosis, || diagnosis.text());
    diagnosis.verdict()
}

/// Formats the problems and the incomplete checks for display; empty if there are none.
pub fn troubles_text(findings: &[Finding]) -> String {
    let is_open =
        |finding: &&Finding| finding.severity.is_trouble() || finding.severity == Severity::Unknown;
    let findings = findings.iter().filter(is_open).cloned().collect();
    Diagnosis { findings }.text()
}

async fn ask(
    client: &AdminClient,
    arguments: &DoctorArguments,
) -> Result<Vec<Finding>, AdminClientError> {
    let mut findings = examine(client, None, arguments.try_out.clone()).await?;
    let is_broken = findings.iter().any(|finding| finding.severity == Severity::Broken);
    if is_broken
        && arguments.domain.is_none()
        && let Some(unreached) = client.send(AdminRequest::status()).await?.cluster_unreached
    {
        // Listing the domains would only time out.
        findings.push(not_examined("Domains", &unreached.error));
        return Ok(findings);
    }
    let (domains, more) = match &arguments.domain {
        Some(domain) => (vec![domain.clone()], false),
        None => match domains(client).await {
            // The findings for the host and its cluster already give the cause.
            Err(AdminClientError::Unavailable(why)) => {
                findings.push(not_examined("Domains", &why));
                return Ok(findings);
            }
            other => other?,
        },
    };
    if domains.is_empty() {
        let found = Finding::new(
            Severity::Advice,
            "domain",
            &"this site",
            "There are no domains yet, so no mail is accepted.",
        );
        findings.push(found.with_advice("mailrook domain add example.org"));
    }
    if more {
        let found = format!("Only the first {DOMAINS_MAX} domains were checked.");
        let found = Finding::new(Severity::Unknown, "domain", &"this site", found);
        findings.push(
            found.with_advice(
                "Check the remaining domains individually: mailrook doctor example.org",
            ),
        );
    }
    let examined = domains.into_iter().map(|domain| examine_domain(client, domain));
    let of_domains: Vec<Vec<Finding>> =
        stream::iter(examined).buffered(DOMAINS_AT_ONCE).try_collect().await?;
    findings.extend(of_domains.into_iter().flatten());
    Ok(findings)
}

/// Checks a domain; returns an `Unknown` finding if the server temporarily cannot run the checks.
async fn examine_domain(
    client: &AdminClient,
    domain: Domain,
) -> Result<Vec<Finding>, AdminClientError> {
    match examine(client, Some(domain.clone()), None).await {
        Err(AdminClientError::Unavailable(why)) => Ok(vec![not_examined(domain.as_str(), &why)]),
        other => other,
    }
}

fn not_examined(what: &str, why: &str) -> Finding {
    let found =
        format!("{what}: not checked, because the account directory is unavailable ({why}).");
    Finding::new(Severity::Unknown, "domain", &what, found)
}

async fn examine(
    client: &AdminClient,
    domain: Option<Domain>,
    try_out: Option<Domain>,
) -> Result<Vec<Finding>, AdminClientError> {
    client.send(AdminRequest::doctor(domain, try_out)).await
}

/// Returns the first `DOMAINS_MAX` domains, and whether there are more.
async fn domains(client: &AdminClient) -> Result<(Vec<Domain>, bool), AdminClientError> {
    let domains = client.send(AdminRequest::domain_list(None, None)).await?;
    let more = domains.len() > DOMAINS_MAX;
    let first = domains.into_iter().take(DOMAINS_MAX);
    Ok((first.map(|info| info.domain).collect(), more))
}

/// Runs the checks that need only the configuration, not a running server.
fn without_server(
    arguments: &DoctorArguments,
    error: &AdminClientError,
    context: &Context,
) -> Result<Vec<Finding>, CliError> {
    let config = context.config()?;
    let (found, advice) = match error {
        AdminClientError::Unavailable(why) => (
            format!("The server is not ready: {why}."),
            "`mailrook status` shows what the server is waiting for. Until it is ready, only DNS \
             and the certificate are checked.",
        ),
        _ => (
            format!("The server is not running on this machine ({error})."),
            "Start the server (`mailrook serve`). Without it, only DNS and the certificate are checked.",
        ),
    };
    let found = Finding::new(Severity::Broken, "node", &config.hostname, found);
    let advice = format!("{advice} These checks lack the site settings, such as a smart host.");
    let mut findings = vec![found.with_advice(advice)];
    let examined = context.ask_all(|_client| async move {
        let site = SiteFacts::configured(&config).await.map_err(CliError::Refused)?;
        let mut found =
            mailrook_doctor::examine_host(&site, None, arguments.try_out.as_ref()).await;
        if let Some(domain) = &arguments.domain {
            found.extend(mailrook_doctor::examine_domain(&site, domain, None).await);
        }
        Ok(found)
    });
    findings.extend(examined?);
    Ok(findings)
}

impl Diagnosis {
    fn text(&self) -> String {
        let heads = [
            (Severity::Broken, "Broken: mail is not delivered, or is rejected"),
            (Severity::Warning, "Warnings: delivery may suffer, or will fail later"),
            (Severity::Unknown, "Unknown: could not be checked"),
            (Severity::Advice, "Advice"),
        ];
        let parts = heads.iter().map(|(severity, head)| {
            let those = self.findings.iter().filter(|finding| finding.severity == *severity);
            let lines: String = those.map(paragraph).collect();
            if lines.is_empty() { lines } else { format!("{head}\n{lines}\n") }
        });
        parts.collect::<String>() + &self.good()
    }

    /// Lists the checks that passed, one line per domain, host or address.
    fn good(&self) -> String {
        let mut by_subject: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for finding in self.findings.iter().filter(|finding| finding.severity == Severity::Good) {
            let checks = by_subject.entry(&finding.about).or_default();
            if !checks.contains(&&*finding.check) {
                checks.push(&finding.check);
            }
        }
        if by_subject.is_empty() {
            return String::new();
        }
        let line =
            |(subject, checks): (&str, Vec<&str>)| format!("  {subject}: {}\n", checks.join(", "));
        format!("Good\n{}", by_subject.into_iter().map(line).collect::<String>())
    }

    /// Derives the exit status: an error if there are problems or incomplete checks.
    fn verdict(&self) -> Result<(), CliError> {
        let count = |of: fn(Severity) -> bool| {
            self.findings.iter().filter(|finding| of(finding.severity)).count() as u64
        };
        let (troubles, unknown) =
            (count(Severity::is_trouble), count(|severity| severity == Severity::Unknown));
        match (troubles, unknown) {
            (0, 0) => Ok(()),
            (0, unknown) => {
                let text = counted(
                    unknown,
                    "check could not be completed",
                    "checks could not be completed",
                );
                Err(CliError::Unreachable(text))
            }
            (troubles, _) => {
                Err(CliError::Refused(counted(troubles, "problem found", "problems found")))
            }
        }
    }
}

/// Formats a finding, sanitising it because it may quote DNS records and remote servers.
fn paragraph(finding: &Finding) -> String {
    let found = one_line(&finding.found, FOUND_CHARS_MAX);
    let mut text = format!("  {found} ({})\n", finding.check);
    if let Some(advice) = &finding.advice {
        text += &format!("    -> {}\n", one_line(advice, FOUND_CHARS_MAX));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finding(severity: Severity, check: &str, found: &str) -> Finding {
        Finding::new(severity, check, &"example.org", found)
    }

    #[test]
    fn the_worst_comes_first_with_what_to_do() {
        let diagnosis = Diagnosis {
            findings: vec![
                finding(Severity::Broken, "mx", "No mail arrives.")
                    .with_advice("Publish an MX record."),
                finding(Severity::Advice, "dmarc", "It could be stricter."),
                finding(Severity::Good, "spf", "Fine."),
                finding(Severity::Good, "dkim", "Fine."),
                finding(Severity::Good, "dkim", "Fine, too."),
            ],
        };
        assert_eq!(
            diagnosis.text(),
            "Broken: mail is not delivered, or is rejected\n  No mail arrives. (mx)\n    -> Publish an MX record.\n\n\
             Advice\n  It could be stricter. (dmarc)\n\nGood\n  example.org: spf, dkim\n"
        );
    }

    #[test]
    fn the_exit_status_tells_troubles_from_what_is_not_known() {
        let verdict = |severities: &[Severity]| {
            let findings = severities.iter().map(|severity| finding(*severity, "mx", "")).collect();
            Diagnosis { findings }.verdict()
        };
        assert!(verdict(&[Severity::Good, Severity::Advice]).is_ok());
        assert!(matches!(verdict(&[Severity::Unknown]), Err(CliError::Unreachable(_))));
        let error = verdict(&[Severity::Unknown, Severity::Warning, Severity::Broken]).unwrap_err();
        assert!(matches!(error, CliError::Refused(_)));
        assert_eq!(error.to_string(), "2 problems found");
    }
}
