//! Jobs that a request names, read with their envelopes, and the domains to which they belong.
//!
//! A domain owns the jobs for its addresses, those that it submitted or forwarded, and those that it
//! holds. The envelope sender alone does not decide: it can be forged, and it survives another
//! domain's forwarding, whose targets are private.

use std::{collections::BTreeSet, sync::Arc};

use futures::future::try_join_all;
use mailrook_admin_api::{QueueAddressFilter, QueuedJobName, QueuedMessageName};
use mailrook_store_api::{
    StoreError,
    shard::{DeliveryJobInfo, DeliveryJobState, JobSelection, QueuedEnvelope, QueuedMessageOrigin},
};
use mailrook_types::{Address, Domain, ReversePath};

use super::{
    LOOKUPS_AT_ONCE,
    accounts::{hold_domain, update_names},
};
use crate::request_handler::RequestHandler;

/// A job with its envelope.
pub(crate) struct NamedJob {
    pub name: QueuedJobName,
    pub envelope: Arc<QueuedEnvelope>,
    /// The job, with the current names of its recipients and of its hold's owner.
    pub info: DeliveryJobInfo,
    /// Addresses under which the recipients were queued, and are traced.
    pub queued_addresses: Vec<Address>,
    /// True if the job has further recipients, which the request does not mean.
    pub is_partial: bool,
}

impl RequestHandler {
    /// Reads all jobs of these messages, skipping messages that are not queued.
    pub(crate) async fn jobs_of(
        &self,
        messages: BTreeSet<QueuedMessageName>,
    ) -> Result<Vec<NamedJob>, StoreError> {
        let queue = &*self.queue;
        let (shards, mut messages) = (queue.shards().await?, Vec::from_iter(messages));
        messages.retain(|message| shards.contains(&message.shard));
        let (mut infos, mut rest) = (Vec::new(), Vec::new());
        for some in messages.chunks(LOOKUPS_AT_ONCE) {
            let reads = Vec::from_iter(some.iter().map(|of| queue.queued_message(of.shard, of.id)));
            for (name, message) in some.iter().zip(try_join_all(reads).await?) {
                let Some(message) = message else { continue };
                let envelope = Arc::new(message.envelope);
                for info in message.jobs {
                    let queued = info.recipients.iter().map(|to| to.address.clone());
                    rest.push((name.shard, Arc::clone(&envelope), Vec::from_iter(queued)));
                    infos.push(info);
                }
            }
        }
        update_names(&*self.directory, &mut infos).await;
        let mut jobs = Vec::new();
        for (info, (shard, envelope, queued_addresses)) in infos.into_iter().zip(rest) {
            jobs.push(NamedJob {
                name: QueuedJobName { shard, id: info.id },
                envelope,
                info,
                queued_addresses,
                is_partial: false,
            });
        }
        Ok(jobs)
    }
}

impl NamedJob {
    /// Leaves out the recipients that do not match, and returns true if any remain.
    pub(super) fn narrow(&mut self, wanted: Option<&QueueAddressFilter>) -> bool {
        let Some(wanted) = wanted else { return true };
        if matches!(wanted, QueueAddressFilter::Domain(domain) if *domain == self.info.destination)
        {
            return true;
        }
        let count = self.info.recipients.len();
        let all = (self.info.recipients.drain(..)).zip(self.queued_addresses.drain(..));
        let matching: (Vec<_>, Vec<_>) = all.filter(|(to, _)| wanted.is(&to.address)).unzip();
        (self.info.recipients, self.queued_addresses) = matching;
        self.is_partial = self.info.recipients.len() < count;
        !self.info.recipients.is_empty()
    }

    pub(super) fn selection(&self) -> JobSelection {
        JobSelection {
            job: self.name.id,
            recipients: self.is_partial.then(|| self.queued_addresses.clone()),
        }
    }

    pub(crate) fn is_held(&self) -> bool {
        self.info.state == DeliveryJobState::Held || self.info.hold.is_some()
    }

    /// Returns a domain that owns the job, among those for which `is_candidate` is true.
    pub(crate) fn owner_among(&self, is_candidate: impl Fn(&Domain) -> bool) -> Option<&Domain> {
        // Journal reports belong to the site, wherever they go.
        if self.envelope.origin == QueuedMessageOrigin::Journal {
            return None;
        }
        let sender = self.sender().map(|sender| &sender.domain);
        let sender = sender.filter(|_| match self.envelope.origin {
            QueuedMessageOrigin::Submission => true,
            QueuedMessageOrigin::Forward => {
                forwarder(&self.envelope).is_some_and(|of| is_candidate(&of.domain))
            }
            _ => false,
        });
        let owners = [hold_domain(&self.info), Some(&self.info.destination), sender];
        owners.into_iter().flatten().find(|of| is_candidate(of))
    }

    /// Returns all domains that own the job, remote ones included.
    pub(super) fn owners(&self) -> BTreeSet<&Domain> {
        let sender = self.sender().map(|sender| &sender.domain);
        let named = [hold_domain(&self.info), Some(&self.info.destination), sender];
        let owns = |domain: &&Domain| self.owner_among(|of| of == *domain).is_some();
        named.into_iter().flatten().filter(owns).collect()
    }

    pub(super) fn sender(&self) -> Option<&Address> {
        match &self.envelope.reverse_path {
            ReversePath::Address(sender) => Some(sender),
            ReversePath::Null => None,
        }
    }
}

/// Returns the alias or account that forwarded a message, from the first prepended `Delivered-To`.
/// An alias adds it below `Received`, and an account above.
fn forwarder(envelope: &QueuedEnvelope) -> Option<Address> {
    let mut fields = mailrook_mime::parse_header_fields(&envelope.prefix);
    let field = fields.find(|field| field.has_name("Delivered-To"))?;
    Address::parse_lenient(str::from_utf8(field.value.trim_ascii()).ok()?).ok()
}
