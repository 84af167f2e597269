//! Redirects queued mail to another address.
//!
//! The address is resolved at once, so that a mistake is refused while the job still exists, and the
//! new copies name their accounts by ID.

use std::{collections::BTreeMap, sync::Arc};

use mailrook_sender::SrsRewriter;
use mailrook_store_api::{
    StoreError,
    meta::RecipientResolution,
    shard::{
        JobEdit, JobEditOutcome, LocalTarget, NewDeliveryJob, QueuedMessageOrigin, QueuedRecipient,
        Redirection, limits::RECIPIENTS_PER_JOB_MAX,
    },
};
use mailrook_types::{AccountId, Address, Timestamp};

use super::NamedJob;
use crate::request_handler::{AdminError, RequestHandler};

/// Final recipient of redirected mail.
pub(super) struct RedirectTarget {
    pub address: Address,
    account: Option<AccountId>,
    is_remote: bool,
}

impl RequestHandler {
    /// Resolves the address to which mail is redirected.
    pub(super) async fn redirect_targets(
        &self,
        to: &Address,
    ) -> Result<Vec<RedirectTarget>, AdminError> {
        let local = |address, account| RedirectTarget { address, account, is_remote: false };
        let remote = |address| RedirectTarget { address, account: None, is_remote: true };
        match self.directory.resolve(to).await? {
            RecipientResolution::NotLocal => Ok(vec![remote(to.clone())]),
            RecipientResolution::Local { accounts, elsewhere, external } => {
                let mut targets = Vec::from_iter(elsewhere.into_iter().map(remote));
                targets.extend(external.into_iter().map(|of| local(of.address, of.account)));
                let is_single = targets.is_empty() && accounts.len() == 1;
                for of in accounts {
                    // Only the address as given has the subaddress that names the mailbox.
                    let address =
                        if is_single && of.mailbox.is_some() { to.clone() } else { of.address };
                    targets.push(local(address, Some(of.account)));
                }
                Ok(targets)
            }
            RecipientResolution::NoSuchUser => {
                Err(AdminError::Refused(format!("there is no account or alias {to}")))
            }
            RecipientResolution::TooManyTargets => Err(AdminError::Refused(format!(
                "{to} expands to too many recipients for one message"
            ))),
        }
    }

    /// Replaces the selected recipient of a job with `targets`, and returns the one outcome.
    pub(super) async fn redirect_job(
        &self,
        job: &NamedJob,
        targets: &[RedirectTarget],
    ) -> Result<Vec<JobEditOutcome>, StoreError> {
        let Some(old) = job.info.recipients.first() else {
            return Ok(vec![JobEditOutcome::Unchanged]);
        };
        let mut new = Redirection {
            reverse_path: job.envelope.reverse_path.clone(),
            origin: job.envelope.origin,
            jobs: new_jobs(old, targets),
        };
        let is_inbound = new.origin.transmission_key().is_some()
            || matches!(new.origin, QueuedMessageOrigin::LocalRedirect(_));
        let leaves = targets.iter().any(|to| to.is_remote);
        if is_inbound && leaves {
            // The original sender would fail SPF at the next hop.
            let srs = SrsRewriter::new(Arc::clone(&self.directory), Arc::clone(&self.tables));
            let sender = &job.envelope.reverse_path;
            new.reverse_path =
                srs.reverse_path(sender, &old.address.domain, Timestamp::now()).await?;
            new.origin = QueuedMessageOrigin::Forward;
        }
        let (shard, selections) = (job.name.shard, vec![job.selection()]);
        self.queue.edit_jobs(shard, selections, JobEdit::Redirect(new)).await
    }
}

/// Groups the targets into jobs. They inherit NOTIFY and ORCPT (RFC 3461 §5.2.7.2), so a redirect
/// permits no bounce that was not permitted before.
fn new_jobs(old: &QueuedRecipient, targets: &[RedirectTarget]) -> Vec<NewDeliveryJob> {
    let original = (old.original_recipient.clone())
        .unwrap_or_else(|| ("rfc822".to_owned(), old.address.to_string()));
    let mut by_domain: BTreeMap<_, Vec<QueuedRecipient>> = BTreeMap::new();
    for to in targets {
        let recipient = QueuedRecipient {
            address: to.address.clone(),
            original_recipient: Some(original.clone()),
            last_diagnostic: None,
            target: to.account.map(|account| LocalTarget { account, filing: None }),
            ..old.clone()
        };
        by_domain.entry(to.address.domain.clone()).or_default().push(recipient);
    }
    let mut jobs = Vec::new();
    for (destination, recipients) in by_domain {
        for some in recipients.chunks(RECIPIENTS_PER_JOB_MAX) {
            jobs.push(NewDeliveryJob {
                destination: destination.clone(),
                recipients: some.to_vec(),
                due: None,
                hold: None,
            });
        }
    }
    jobs
}
