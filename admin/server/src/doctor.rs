//! Handler for `mailrook doctor` requests.

mod smtp_clients;

use std::net::SocketAddr;

use mailrook_admin_api::{AdminReply, Finding, Severity};
use mailrook_config::SmtpClientConfig;
use mailrook_doctor::{
    BayesTraining, RunningServerFacts, ServerDomainFacts, SiteFacts, check_records, examine_domain,
    examine_host,
};
use mailrook_mailauth::DomainDkimKeys;
use mailrook_smtp_server::local_domain;
use mailrook_store_api::{
    DirectoryCalls,
    meta::{RecipientResolution, meta_query},
};
use mailrook_types::{Address, Domain};

use super::request_handler::{AdminError, AdminResult, PAGE, RequestHandler};

/// Externally visible properties of the server, used as input to the checks.
pub struct ExaminationInput {
    /// The server's names, addresses and certificate.
    pub site: SiteFacts,
    /// Address of each service; `None` for a unix socket.
    pub listeners: Vec<(&'static str, Option<SocketAddr>)>,
    /// Configured services that have no listener, because another program was using their port.
    pub skipped_services: Vec<&'static str>,
    /// Recipient of mail for this machine's users, if it is not the postmaster.
    pub local_mail_to: Option<Address>,
}

impl RequestHandler {
    /// Runs the checks for a domain, or for this machine if none is given. `try_out` is a remote
    /// mail server for testing outbound connections.
    pub(super) async fn diagnose(
        &self,
        domain: Option<Domain>,
        try_out: Option<Domain>,
    ) -> AdminResult {
        let examined = self.host.examined().await.map_err(AdminError::Unavailable)?;
        let findings = match domain {
            Some(domain) => match self.registered(&domain).await {
                Ok(registered) => {
                    let mut findings =
                        examine_domain(&examined.site, &domain, Some(&registered)).await;
                    if examined.site.clients.is_empty() && self.is_only_relayed(&domain).await? {
                        // Nobody can send its mail through this server.
                        findings
                            .retain(|finding| !["spf", "dkim"].contains(&finding.check.as_str()));
                    }
                    findings.extend(self.examine_recipients(&domain).await?);
                    findings.extend(self.examine_disabled_forwardings(&domain).await);
                    findings.extend(
                        self.examine_rotation(&domain, mailrook_types::Timestamp::now()).await?,
                    );
                    findings
                }
                // The DNS checks can still run.
                Err(AdminError::Unavailable(why)) => {
                    let mut findings = examine_domain(&examined.site, &domain, None).await;
                    let found = format!(
                        "Cannot check whether {domain} is a local domain and has DKIM keys: {why}."
                    );
                    findings.push(Finding::new(Severity::Unknown, "domain", &domain, found));
                    findings
                }
                Err(error) => return Err(error),
            },
            None => {
                let status = self.host.status().await;
                // Without a quorum, each query would wait for its whole timeout.
                let has_directory = status.cluster_unreached.is_none();
                let reporter = match &examined.site.reports_from {
                    Some(domain) if has_directory => self.registered(domain).await.ok(),
                    _ => None,
                };
                let model = match examined.site.spam_filter {
                    Some(_) if has_directory => self.bayes.stats(None).await.ok(),
                    _ => None,
                };
                let is_active = model.is_some() && self.bayes.is_active(None).await.unwrap_or(true);
                let running = RunningServerFacts {
                    status: &status,
                    listeners: examined.listeners,
                    skipped_services: examined.skipped_services,
                    reporter: reporter.and_then(|registered| registered.keys.ok()),
                    training: model.map(|model| BayesTraining {
                        spam: model.junk,
                        ham: model.good,
                        required: mailrook_bayes::MESSAGES_MIN.unsigned_abs(),
                        is_active,
                    }),
                };
                let mut findings =
                    examine_host(&examined.site, Some(&running), try_out.as_ref()).await;
                let hostname = &examined.site.hostname;
                if has_directory {
                    if examined.site.clients.iter().any(SmtpClientConfig::allows_unsigned_authors) {
                        findings.extend(self.examine_authors().await?);
                    }
                    findings.extend(
                        smtp_clients::examine(&*self.directory, &examined.site.clients).await,
                    );
                    let quotas = mailrook_quota_sweep::quota_summary(&*self.tables).await;
                    findings.extend(quotas.and_then(|quotas| quotas.finding(hostname)));
                    findings.extend(self.local_mail(hostname, examined.local_mail_to).await?);
                    findings.extend(self.examine_postmaster(hostname).await?);
                    findings.extend(self.examine_scram(hostname).await?);
                    findings.extend(Box::pin(self.examine_subjects()).await?);
                    findings.extend(Box::pin(self.examine_administrators()).await?);
                    // An unavailable shard has a finding of its own.
                    let scripts = Box::pin(self.examine_script_names()).await;
                    findings.extend(scripts.unwrap_or_default());
                }
                findings
            }
        };
        Ok(AdminReply::Findings { findings })
    }

    /// True if a back end has the domain, which has no accounts or aliases here.
    pub(crate) async fn is_only_relayed(&self, domain: &Domain) -> Result<bool, AdminError> {
        let record = self.directory.read(meta_query::domain(domain.clone())).await?;
        let Some(name) = record.and_then(|record| record.backend) else {
            return Ok(false);
        };
        // Users of a back end that checks passwords can submit mail without an account.
        let backend = self.directory.backend(&name).await?;
        let has_logins =
            backend.is_some_and(|it| it.backend.imap.is_some() || it.backend.pop3.is_some());
        let accounts =
            self.directory.read(meta_query::accounts(Some(domain.clone()), None, 1)).await?;
        let aliases = meta_query::aliases(Some(domain.clone()), None, 1);
        Ok(!has_logins && accounts.is_empty() && self.directory.read(aliases).await?.is_empty())
    }

    /// Warns if SCRAM is offered although some users cannot log in with it.
    async fn examine_scram(&self, hostname: &Domain) -> Result<Option<Finding>, AdminError> {
        let is_broken = self.host.offers_scram()
            && self.directory.read(meta_query::needs_plaintext_passwords()).await?;
        let found = "SCRAM is offered, but fails for users whose password is an imported hash, or \
                     is checked by another server.";
        let advice = "Set `login.scram = false` on every node and restart, or switch their clients \
                      to PLAIN. A user's first login replaces an imported hash.";
        Ok(is_broken.then(|| {
            Finding::new(Severity::Warning, "node", hostname, found.to_owned()).with_advice(advice)
        }))
    }

    /// Compares the records that a domain should publish with the DNS.
    pub(super) async fn check_dns(&self, domain: &Domain) -> AdminResult {
        let mut facts = self.registered(domain).await?;
        // `registered` hides the reason why there are no records, such as an unknown domain.
        if facts.records.is_empty() {
            facts.records = self.dns_records(domain).await?;
        }
        let examined = self.host.examined().await;
        let site = examined.map_err(AdminError::Unavailable)?.site;
        let dns_check = check_records(&site, domain, &facts).await;
        Ok(AdminReply::DnsCheck { dns_check })
    }

    /// Names the domains and accounts to which an entry for all logins gives no signature.
    async fn examine_authors(&self) -> Result<Vec<Finding>, AdminError> {
        let domains = self.directory.read(meta_query::domains(None, PAGE)).await?;
        let primary = domains.iter().filter(|record| record.alias_of.is_none());
        let names = Vec::from_iter(primary.map(|record| record.domain.to_string()));
        let mut findings = Vec::from_iter(mailrook_doctor::unsigned_authors(&names));
        let withheld = mailrook_smtp_server::withheld_signatures(&*self.tables).await;
        for (account, domain) in withheld.unwrap_or_default() {
            findings.push(mailrook_doctor::withheld_signature(&account, &domain));
        }
        Ok(findings)
    }

    /// Checks that mail for `root`, such as cron output, has a recipient.
    async fn local_mail(
        &self,
        hostname: &Domain,
        mail_to: Option<Address>,
    ) -> Result<Option<Finding>, AdminError> {
        let reader = match mail_to {
            Some(reader) => Ok(reader),
            None => match local_domain(&*self.directory, hostname).await {
                Ok(domain) => Address::parse(&format!("postmaster@{domain}")),
                // Either there is no domain and so no mail, or the directory is unreachable, which
                // other checks report.
                Err(_) => return Ok(None),
            },
        };
        let reader = reader.map_err(|error| AdminError::Invalid(error.to_string()))?;
        let found = self.directory.resolve(&reader).await;
        if !matches!(
            found,
            Ok(RecipientResolution::NoSuchUser | RecipientResolution::TooManyTargets)
        ) {
            return Ok(None);
        }
        let text = format!(
            "Mail for root and other system users cannot be delivered: {reader} does not exist."
        );
        let finding = Finding::new(Severity::Warning, "local mail", hostname, text);
        let advice = "Add the account, or set another recipient under [local], such as mail_to = \"admin@example.org\".";
        Ok(Some(finding.with_advice(advice)))
    }

    async fn registered(&self, domain: &Domain) -> Result<ServerDomainFacts, AdminError> {
        // Every local domain has a postmaster (RFC 5321 §4.5.1).
        let postmaster = Address::parse(&format!("postmaster@{domain}"));
        let postmaster = postmaster.map_err(|error| AdminError::Invalid(error.to_string()))?;
        let is_ours = self.directory.resolve(&postmaster).await? != RecipientResolution::NotLocal
            || self.host.rewrites_domain(domain);
        let name = DomainDkimKeys::setting_name(domain);
        let keys = match self.directory.setting(&name).await {
            Ok(stored) => DomainDkimKeys::from_stored(domain, stored.as_deref())
                .map_err(|error| error.to_string()),
            Err(error) => Err(error.to_string()),
        };
        // The other checks are still useful without the expected records.
        let records = match self.dns_records(domain).await {
            Ok(records) if is_ours => records,
            _ => Vec::new(),
        };
        Ok(ServerDomainFacts { is_ours, keys, records })
    }
}
