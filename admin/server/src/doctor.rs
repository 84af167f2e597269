//! Requests to look whether all is right.

use std::net::SocketAddr;

use mailrook_admin_api::{AdminReply, Finding, Severity};
use mailrook_doctor::{
    RunningServerFacts, ServerDomainFacts, SiteFacts, examine_domain, examine_host,
};
use mailrook_mailauth::DomainDkimKeys;
use mailrook_smtp_server::local_domain;
use mailrook_store_api::meta::{MetaAnswer, MetaQuery, RecipientResolution};
use mailrook_types::{Address, Domain};

use super::request_handler::{AdminError, AdminResult, RequestHandler, unexpected_answer};

/// Facts about the process that others can see, for the examination.
pub struct ExaminationInput {
    /// Its names, addresses and certificate.
    pub site: SiteFacts,
    /// Address of each service; `None` for a unix socket.
    pub listeners: Vec<(&'static str, Option<SocketAddr>)>,
    /// Recipient of mail for this machine's users, if it is not the postmaster.
    pub local_mail_to: Option<Address>,
}

impl RequestHandler {
    /// Looks at a domain, or else at this machine; `try_out` is a mail server to connect to.
    pub(super) async fn diagnose(
        &self,
        domain: Option<Domain>,
        try_out: Option<Domain>,
    ) -> AdminResult {
        let examined = self
            .host
            .examined()
            .await
            .map_err(AdminError::Unavailable)?;
        let findings = match domain {
            Some(domain) => match self.registered(&domain).await {
                Ok(registered) => {
                    let mut findings =
                        examine_domain(&examined.site, &domain, Some(&registered)).await;
                    findings.extend(self.examine_recipients(&domain).await?);
                    findings
                }
                // The DNS can be asked all the same.
                Err(AdminError::Unavailable(why)) => {
                    let mut findings = examine_domain(&examined.site, &domain, None).await;
                    let found = format!(
                        "Whether mail for {domain} is taken, and what signs it, is not known now: {why}."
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
                let running = RunningServerFacts {
                    status: &status,
                    listeners: examined.listeners,
                    reporter: reporter.and_then(|registered| registered.keys.ok()),
                };
                let mut findings =
                    examine_host(&examined.site, Some(&running), try_out.as_ref()).await;
                let hostname = &examined.site.hostname;
                if has_directory {
                    findings.extend(self.local_mail(hostname, examined.local_mail_to).await?);
                }
                findings
            }
        };
        Ok(AdminReply::Findings { findings })
    }

    /// Checks that somebody gets what cron tells `root`.
    async fn local_mail(
        &self,
        hostname: &Domain,
        mail_to: Option<Address>,
    ) -> Result<Option<Finding>, AdminError> {
        let reader = match mail_to {
            Some(reader) => Ok(reader),
            None => match local_domain(&*self.directory, hostname).await {
                Ok(domain) => Address::parse(&format!("postmaster@{domain}")),
                // Without a domain there is no mail at all, or the directory is away, of which others tell.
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
            "Nobody gets mail for root and other users of this machine: {reader} does not exist."
        );
        let finding = Finding::new(Severity::Warning, "local mail", hostname, text);
        let advice = "Name somebody in the configuration, as in mail_to = \"admin@example.org\" under [local], or add the account.";
        Ok(Some(finding.with_advice(advice)))
    }

    async fn registered(&self, domain: &Domain) -> Result<ServerDomainFacts, AdminError> {
        // Every domain here has a postmaster (RFC 5321 §4.5.1).
        let postmaster = Address::parse(&format!("postmaster@{domain}"));
        let postmaster = postmaster.map_err(|error| AdminError::Invalid(error.to_string()))?;
        let is_ours = self.directory.resolve(&postmaster).await? != RecipientResolution::NotLocal
            || self.host.rewrites_domain(domain);
        let stored = self
            .directory
            .query(MetaQuery::Setting(DomainDkimKeys::setting_name(domain)))
            .await;
        let keys = match stored {
            Ok(MetaAnswer::Setting(stored)) => {
                DomainDkimKeys::from_stored(domain, stored.as_deref())
                    .map_err(|error| error.to_string())
            }
            Ok(other) => return Err(unexpected_answer(&other)),
            Err(error) => Err(error.to_string()),
        };
        // Without them, the other checks are worth as much.
        let records = match self.records(domain).await {
            Ok(AdminReply::Records { records }) if is_ours => records,
            _ => Vec::new(),
        };
        Ok(ServerDomainFacts {
            is_ours,
            keys,
            records,
        })
    }
}
