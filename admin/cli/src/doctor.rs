//! `mailrook doctor`

use std::collections::BTreeMap;

use clap::Args;
use futures::stream::{self, StreamExt, TryStreamExt};
use mailrook_admin_api::{
    AdminClient, AdminClientError, AdminReply, AdminRequest, Finding, Severity,
};
use mailrook_doctor::{self, SiteFacts};
use mailrook_types::Domain;
use serde::Serialize;

use super::{
    CliError, Context,
    output::{counted, one_line},
    unexpected_reply,
};

/// Without a domain being named so many are looked at: each takes a second or two, and all of them a minute.
const DOMAINS_MAX: usize = 200;

/// Domains that are looked at at the same time. Most of it is waiting for the DNS.
const DOMAINS_AT_ONCE: usize = 8;

/// A finding is a sentence or two; the longest has an RSA key's record.
const FOUND_CHARS_MAX: usize = 2_000;

/// Arguments of `mailrook doctor`.
#[derive(Debug, Args)]
pub struct DoctorArguments {
    /// This domain only, beside the server itself; without it all that mail is taken for
    #[arg(value_parser = Domain::parse)]
    domain: Option<Domain>,
    /// Connect to this mail server, to see whether mail can leave this machine
    #[arg(long, value_parser = Domain::parse, value_name = "HOST")]
    try_out: Option<Domain>,
}

/// All that was found.
#[derive(Debug, Default, Serialize)]
struct Diagnosis {
    findings: Vec<Finding>,
}

/// Looks whether all is there that mail needs.
pub fn run(arguments: &DoctorArguments, context: &Context) -> Result<(), CliError> {
    let asked = context.ask_all(|client| async move { Ok(ask(&client, arguments).await) })?;
    let mut findings = match asked {
        Ok(findings) => findings,
        // A server that is still waiting for its store can be asked for nothing else.
        Err(ExaminationError::Client(
            error @ (AdminClientError::Unreachable { .. } | AdminClientError::Unavailable(_)),
        )) => without_server(arguments, &error, context)?,
        Err(ExaminationError::Client(error)) => return Err(error.into()),
        Err(ExaminationError::Cli(error)) => return Err(error),
    };
    findings.sort_by_key(|finding| finding.severity);
    let diagnosis = Diagnosis { findings };
    context.output.print(&diagnosis, || diagnosis.text());
    diagnosis.verdict()
}

/// Lists for people what has to be mended and what could not be examined; empty when all is well.
pub fn troubles_text(findings: &[Finding]) -> String {
    let is_open =
        |finding: &&Finding| finding.severity.is_trouble() || finding.severity == Severity::Unknown;
    let findings = findings.iter().filter(is_open).cloned().collect();
    Diagnosis { findings }.text()
}

enum ExaminationError {
    Client(AdminClientError),
    Cli(CliError),
}

impl From<AdminClientError> for ExaminationError {
    fn from(error: AdminClientError) -> ExaminationError {
        ExaminationError::Client(error)
    }
}

async fn ask(
    client: &AdminClient,
    arguments: &DoctorArguments,
) -> Result<Vec<Finding>, ExaminationError> {
    let mut findings = examine(client, None, arguments.try_out.clone()).await?;
    let is_broken = findings
        .iter()
        .any(|finding| finding.severity == Severity::Broken);
    if is_broken
        && arguments.domain.is_none()
        && let AdminReply::Status(status) = client.call(&AdminRequest::Status).await?
        && let Some(unreached) = status.cluster_unreached
    {
        // Listing the domains would only wait for its timeout.
        findings.push(not_examined("the domains", &unreached.error));
        return Ok(findings);
    }
    let (domains, more) = match &arguments.domain {
        Some(domain) => (vec![domain.clone()], false),
        None => match domains(client).await {
            // What was found of the machine and its cluster says why.
            Err(ExaminationError::Client(AdminClientError::Unavailable(why))) => {
                findings.push(not_examined("the domains", &why));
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
            "There are no domains yet, and no mail is taken.",
        );
        findings.push(found.with_advice("mailrook domain add example.org"));
    }
    if more {
        let found = format!("Only the first {DOMAINS_MAX} domains were looked at.");
        let found = Finding::new(Severity::Unknown, "domain", &"this site", found);
        findings.push(found.with_advice("Name the others one by one: mailrook doctor example.org"));
    }
    let examined = domains
        .into_iter()
        .map(|domain| examine_domain(client, domain));
    let of_domains: Vec<Vec<Finding>> = stream::iter(examined)
        .buffered(DOMAINS_AT_ONCE)
        .try_collect()
        .await?;
    findings.extend(of_domains.into_iter().flatten());
    Ok(findings)
}

/// Examines a domain; gives a finding that says so if the server cannot do it now.
async fn examine_domain(
    client: &AdminClient,
    domain: Domain,
) -> Result<Vec<Finding>, ExaminationError> {
    match examine(client, Some(domain.clone()), None).await {
        Err(ExaminationError::Client(AdminClientError::Unavailable(why))) => {
            Ok(vec![not_examined(domain.as_str(), &why)])
        }
        other => other,
    }
}

fn not_examined(what: &str, why: &str) -> Finding {
    let found = format!("{what}: not looked at, as the directory does not answer ({why}).");
    Finding::new(Severity::Unknown, "domain", &what, found)
}

async fn examine(
    client: &AdminClient,
    domain: Option<Domain>,
    try_out: Option<Domain>,
) -> Result<Vec<Finding>, ExaminationError> {
    match client
        .call(&AdminRequest::Doctor { domain, try_out })
        .await?
    {
        AdminReply::Findings { findings } => Ok(findings),
        other => Err(ExaminationError::Cli(unexpected_reply(&other))),
    }
}

/// The first domains, and whether there are more.
async fn domains(client: &AdminClient) -> Result<(Vec<Domain>, bool), ExaminationError> {
    match client
        .call(&AdminRequest::DomainList { after: None })
        .await?
    {
        AdminReply::Domains { domains } => {
            let more = domains.len() > DOMAINS_MAX;
            let first = domains.into_iter().take(DOMAINS_MAX);
            Ok((first.map(|info| info.domain).collect(), more))
        }
        other => Err(ExaminationError::Cli(unexpected_reply(&other))),
    }
}

/// Examines what the configuration alone shows.
fn without_server(
    arguments: &DoctorArguments,
    error: &AdminClientError,
    context: &Context,
) -> Result<Vec<Finding>, CliError> {
    let config = context.config()?;
    let (found, advice) = match error {
        AdminClientError::Unavailable(why) => (
            format!("The server does not take its work: {why}."),
            "`mailrook status` shows what it waits for. Until it is ready only the DNS and the certificate are looked at.",
        ),
        _ => (
            format!("The server does not run here ({error})."),
            "Start it (`mailrook serve`). Without it only the DNS and the certificate are looked at.",
        ),
    };
    let found = Finding::new(Severity::Broken, "node", &config.hostname, found);
    let mut findings = vec![found.with_advice(advice)];
    let examined = context.ask_all(|_client| async move {
        let site = SiteFacts::configured(&config)
            .await
            .map_err(CliError::Refused)?;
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
            (
                Severity::Broken,
                "Broken: mail does not arrive, or others refuse it",
            ),
            (
                Severity::Warning,
                "Warnings: some will mistrust it, or it will break",
            ),
            (Severity::Unknown, "Unknown: could not be looked at"),
            (Severity::Advice, "Advice"),
        ];
        let parts = heads.iter().map(|(severity, head)| {
            let those = self
                .findings
                .iter()
                .filter(|finding| finding.severity == *severity);
            let lines: String = those.map(paragraph).collect();
            if lines.is_empty() {
                lines
            } else {
                format!("{head}\n{lines}\n")
            }
        });
        parts.collect::<String>() + &self.good()
    }

    /// Lists the checks that passed, in a line for each domain, host and address.
    fn good(&self) -> String {
        let mut by_subject: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for finding in self
            .findings
            .iter()
            .filter(|finding| finding.severity == Severity::Good)
        {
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
        format!(
            "Good\n{}",
            by_subject.into_iter().map(line).collect::<String>()
        )
    }

    /// The exit status: whether something is to be done, or is not known.
    fn verdict(&self) -> Result<(), CliError> {
        let count = |of: fn(Severity) -> bool| {
            self.findings
                .iter()
                .filter(|finding| of(finding.severity))
                .count() as u64
        };
        let (troubles, unknown) = (
            count(Severity::is_trouble),
            count(|severity| severity == Severity::Unknown),
        );
        match (troubles, unknown) {
            (0, 0) => Ok(()),
            (0, unknown) => {
                let text = counted(
                    unknown,
                    "thing could not be looked at",
                    "things could not be looked at",
                );
                Err(CliError::Unreachable(text))
            }
            (troubles, _) => Err(CliError::Refused(counted(
                troubles,
                "thing is to be mended",
                "things are to be mended",
            ))),
        }
    }
}

/// Some of it others have written: what is in the DNS, and what servers say.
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
            "Broken: mail does not arrive, or others refuse it\n  No mail arrives. (mx)\n    -> Publish an MX record.\n\n\
             Advice\n  It could be stricter. (dmarc)\n\nGood\n  example.org: spf, dkim\n"
        );
    }

    #[test]
    fn the_exit_status_tells_troubles_from_what_is_not_known() {
        let verdict = |severities: &[Severity]| {
            let findings = severities
                .iter()
                .map(|severity| finding(*severity, "mx", ""))
                .collect();
            Diagnosis { findings }.verdict()
        };
        assert!(verdict(&[Severity::Good, Severity::Advice]).is_ok());
        assert!(matches!(
            verdict(&[Severity::Unknown]),
            Err(CliError::Unreachable(_))
        ));
        let error = verdict(&[Severity::Unknown, Severity::Warning, Severity::Broken]).unwrap_err();
        assert!(matches!(error, CliError::Refused(_)));
        assert_eq!(error.to_string(), "2 things are to be mended");
    }
}
