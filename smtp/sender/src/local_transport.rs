//! Transport for local domains: delivers DSNs to local users, mail whose shard was unreachable when
//! it arrived, and mail for users at back ends. Recipients are resolved at each attempt, so queued
//! mail follows an account that migrates to or from an external back end.
//!
//! Retrying after a lost response does not create a duplicate: the shard deduplicates each delivery
//! by a key derived from the queued message's id, or by the key of its transmission.

mod delivery_fields;
mod direct_filing;
mod external_accounts;
mod resolution;
mod results;

use std::sync::Arc;

use futures::{FutureExt, future::BoxFuture};
use mailrook_sieve_delivery::{IncomingRecipient, SieveDelivery};
use mailrook_store_api::{
    AccountDirectory, DeliveryRequest, MailQueue, MailboxRecipient, Mailstore, PreparedMessage,
    StoreError, TransmissionBegin,
    budget::{MemoryUse, Reservation, ResourceOwner},
    meta::{LocalRecipient, RecipientResolution},
    shard::{
        ClaimedDeliveryJob, DeduplicationKey, DeliveryAckConfirmation, DeliveryOutcome,
        QueuedMessageOrigin, QueuedRecipient,
    },
};
use mailrook_trace::note_for;
use mailrook_types::{
    Address, Domain, Flags, RecipientDelimiters, Timestamp, message_memory::message_peak,
};

use self::{
    delivery_fields::{final_prefix, internal_date},
    resolution::AddressTargets,
    results::{
        deferred_result, missing_result, no_backends_result, requeued_result, result_priority,
        store_error_result, to_delivery_result, to_forward_result,
    },
};
use crate::{
    AttemptResults, BackendTransport, BodyReadError, DeliveryAttempt, DeliveryResult,
    MailTransport, SrsRewriter, TransportConnection, UnreachableDestination,
    backend_transport::BackendSession,
    body::unreadable_body_result,
    delivery_confirmation,
    forwarder::Forwarder,
    junk_mailbox::junk_mailbox_name,
    queued_provenance::{incoming_mail, provenance},
};

/// Transport that delivers to local mailboxes.
#[derive(Clone)]
pub struct LocalTransport {
    directory: Arc<dyn AccountDirectory>,
    /// Authoritative directory, which is never stale. Queried before any mail is bounced.
    leader_directory: Arc<dyn AccountDirectory>,
    mailstore: Arc<dyn Mailstore>,
    forwarder: Option<Forwarder>,
    system_mail_to: Option<Address>,
    sieve: Option<Arc<SieveDelivery>>,
    backends: Option<BackendTransport>,
}

/// Local account, with the first recipient address that resolves to it.
type Target<'a> = (&'a LocalRecipient, &'a QueuedRecipient);

impl LocalTransport {
    /// Creates a transport that delivers to the accounts in this directory.
    pub fn new(
        directory: Arc<dyn AccountDirectory>,
        mailstore: Arc<dyn Mailstore>,
    ) -> LocalTransport {
        LocalTransport {
            leader_directory: Arc::clone(&directory),
            directory,
            mailstore,
            forwarder: None,
            system_mail_to: None,
            sieve: None,
            backends: None,
        }
    }

    /// Looks up addresses in a cache first. The cache may lack an address for which another node
    /// has just accepted mail, so a cache miss alone never causes a bounce.
    #[must_use]
    pub fn with_cached_directory(self, directory: Arc<dyn AccountDirectory>) -> LocalTransport {
        LocalTransport { directory, ..self }
    }

    /// Enables forwarding for addresses that resolve to remote recipients. Without it, DSNs for
    /// forwarded mail do not reach the original sender.
    #[must_use]
    pub fn with_forwarding(
        self,
        queue: Arc<dyn MailQueue>,
        srs: Arc<SrsRewriter>,
    ) -> LocalTransport {
        LocalTransport { forwarder: Some(Forwarder { queue, srs }), ..self }
    }

    /// Sets the recipient of DSNs for local programs and system users, such as `root`. The default is the postmaster.
    #[must_use]
    pub fn with_system_mail_to(self, system_mail_to: Option<Address>) -> LocalTransport {
        LocalTransport { system_mail_to, ..self }
    }

    /// Enables Sieve. Without this call, mail for accounts that have Sieve scripts is deferred.
    #[must_use]
    pub fn with_sieve(self, sieve: Arc<SieveDelivery>) -> LocalTransport {
        LocalTransport { sieve: Some(sieve), ..self }
    }

    /// Enables delivery to users on external back ends. Otherwise their mail is deferred.
    #[must_use]
    pub fn with_backends(self, backends: BackendTransport) -> LocalTransport {
        LocalTransport { backends: Some(backends), ..self }
    }

    /// True for a local domain.
    ///
    /// # Errors
    /// Fails if the directory is unavailable.
    pub async fn is_local_domain(&self, domain: &Domain) -> Result<bool, StoreError> {
        has_domain(&*self.directory, domain).await
    }

    /// Like [`LocalTransport::is_local_domain`], without the cache.
    pub(crate) async fn is_local_domain_now(&self, domain: &Domain) -> Result<bool, StoreError> {
        has_domain(&*self.leader_directory, domain).await
    }

    async fn deliver(
        &self,
        attempt: &DeliveryAttempt,
        backends: Option<&mut BackendSession>,
    ) -> AttemptResults {
        let mut resolved = self.resolve_after_switch(&attempt.job).await;
        let mut external = Vec::new();
        for (place, found) in resolved.iter_mut().enumerate() {
            if let Ok(targets) = found
                && targets.accounts.is_empty()
                && targets.elsewhere.is_empty()
                && targets.external.len() == 1
            {
                external.push((place, targets.external.remove(0)));
                *found = Err(no_backends_result());
            }
        }
        let mut results = self.deliver_here(attempt, resolved).await;
        if let Some(backends) = backends.filter(|_| !external.is_empty()) {
            self.deliver_external(attempt, backends, external, &mut results.results).await;
        }
        results
    }

    /// Delivers to local accounts, and requeues the message for all other targets.
    async fn deliver_here(
        &self,
        attempt: &DeliveryAttempt,
        resolved: Vec<Result<AddressTargets, DeliveryResult>>,
    ) -> AttemptResults {
        let recipients = &attempt.job.recipients;
        let read = match resolved.iter().any(Result::is_ok) {
            true => self.read(attempt).await,
            false => Err(DeliveryResult::NotAttempted),
        };
        let (message, _memory) = match read {
            Ok(read) => read,
            Err(outcome) => {
                let results = resolved.into_iter().map(|found| found.err());
                let results = results.map(|refused| refused.unwrap_or(outcome.clone()));
                return AttemptResults { results: results.collect() };
            }
        };
        let targets = targets(&attempt.job, &resolved);
        let results = match self.deliver_to(attempt, &message, &targets).await {
            Ok(results) => results,
            Err(outcome) => vec![outcome; targets.len()],
        };
        let of_account = |account: &LocalRecipient| {
            let mut answers = targets.iter().zip(&results);
            let answer = answers.find(|((target, _), _)| target.account == account.account);
            answer.map_or_else(missing_result, |(_, outcome)| outcome.clone())
        };
        let mut of_recipient = Vec::with_capacity(resolved.len());
        for ((_, recipient), found) in recipients.iter().zip(&resolved) {
            of_recipient.push(match found {
                Ok(found) => {
                    let mut results: Vec<DeliveryResult> =
                        found.accounts.iter().map(of_account).collect();
                    if !found.elsewhere.is_empty() {
                        results.push(self.forward(attempt, &message, recipient, found).await);
                    }
                    if !found.external.is_empty() {
                        results.push(self.requeue(attempt, &message, recipient, found).await);
                    }
                    if let Some(target) = &found.filed {
                        let filed = self.file(attempt, &message, recipient, target);
                        results.push(Box::pin(filed).await);
                    }
                    if results.len() > 1 {
                        let split =
                            self.split_failures(attempt, &message, recipient, found, &mut results);
                        Box::pin(split).await;
                    }
                    let worst = results.into_iter().min_by_key(result_priority);
                    if matches!(worst, Some(DeliveryResult::Delivered { .. })) {
                        trace_expansion(&recipient.address, found);
                    }
                    worst.unwrap_or_else(missing_result)
                }
                Err(outcome) => outcome.clone(),
            });
        }
        AttemptResults { results: of_recipient }
    }

    /// Requeues the copy of each account that is about to fail a group in which others have the
    /// message. If the group's address were held instead, a release would deliver to all again.
    /// `results` begins with those of the accounts.
    async fn split_failures(
        &self,
        attempt: &DeliveryAttempt,
        message: &Arc<PreparedMessage>,
        recipient: &QueuedRecipient,
        found: &AddressTargets,
        results: &mut [DeliveryResult],
    ) {
        let is_partial = results.iter().any(|it| matches!(it, DeliveryResult::Delivered { .. }));
        let Some(onward) = self.forwarder.as_ref().filter(|_| is_partial) else {
            return;
        };
        let is_expired = Timestamp::now() >= attempt.job.envelope.expires;
        for (member, result) in found.accounts.iter().zip(results) {
            let fails = matches!(result, DeliveryResult::Refused(_))
                || (is_expired && matches!(result, DeliveryResult::Deferred(_)));
            if fails && attempt.lease.ensure_valid().await.is_ok() {
                let key = deduplication_key(attempt);
                let queued = onward.requeue_member(attempt, message, recipient, member, key);
                *result = requeued_result(queued.await);
            }
        }
    }

    /// Requeues the message for the addresses that a recipient forwards to.
    async fn forward(
        &self,
        attempt: &DeliveryAttempt,
        message: &Arc<PreparedMessage>,
        recipient: &QueuedRecipient,
        found: &AddressTargets,
    ) -> DeliveryResult {
        let Some(onward) = self.forwarder.as_ref() else {
            return DeliveryResult::NotAttempted;
        };
        if attempt.lease.ensure_valid().await.is_err() {
            return DeliveryResult::NotAttempted;
        }
        let (to, key) = (&found.elsewhere, deduplication_key(attempt));
        requeued_result(onward.forward(attempt, message, recipient, to, key).await)
    }

    /// Requeues the message, with the same envelope sender, for a group's members at back ends. A back
    /// end cannot recognise a retry, so each member needs a result of its own.
    async fn requeue(
        &self,
        attempt: &DeliveryAttempt,
        message: &Arc<PreparedMessage>,
        recipient: &QueuedRecipient,
        found: &AddressTargets,
    ) -> DeliveryResult {
        let Some(onward) = self.forwarder.as_ref() else {
            return no_backends_result();
        };
        if attempt.lease.ensure_valid().await.is_err() {
            return DeliveryResult::NotAttempted;
        }
        let (to, key) = (&found.external, deduplication_key(attempt));
        requeued_result(onward.requeue(attempt, message, recipient, to, key).await)
    }

    /// Delivers to each target account, and returns one result per account in the same order.
    async fn deliver_to(
        &self,
        attempt: &DeliveryAttempt,
        message: &Arc<PreparedMessage>,
        targets: &[Target<'_>],
    ) -> Result<Vec<DeliveryResult>, DeliveryResult> {
        if targets.is_empty() {
            return Ok(Vec::new());
        }
        // Take the timestamp before checking the lease: a runner that stalls after the check may
        // deliver a message that another runner has delivered in the meantime.
        let begun = TransmissionBegin::now();
        let envelope = &attempt.job.envelope;
        let mut addressed = Vec::with_capacity(targets.len());
        let mut recipients = Vec::with_capacity(targets.len());
        for &(target, queued) in targets {
            let address = self.addressed_as(envelope, (target, queued)).await;
            let address = address.map_err(|error| store_error_result(&error))?;
            recipients.push(MailboxRecipient {
                account: target.account,
                mailbox: target.mailbox.clone(),
                instead_of: None,
                prefix: final_prefix(envelope, &address, &target.address),
                flags: Flags::default(),
            });
            addressed.push(address);
        }
        self.mailstore.resolve_subaddresses(&mut recipients).await;
        if provenance(envelope).is_junk {
            // Spam that was queued for a back end names no mailbox.
            for copy in recipients.iter_mut().filter(|copy| copy.mailbox.is_none()) {
                copy.mailbox = junk_mailbox_name(&*self.mailstore, copy.account).await;
            }
        }
        // The mailbox may already have the message, if a response was lost or the client retried.
        let transmission = envelope.origin.transmission_key();
        let delivery = DeliveryRequest {
            message: Arc::clone(message),
            received: internal_date(envelope),
            key: Some(transmission.unwrap_or_else(|| deduplication_key(attempt))),
            begun: Some(begun),
            recipients,
            confirmed_acks: Vec::new(),
        };
        if attempt.lease.ensure_valid().await.is_err() {
            return Err(DeliveryResult::NotAttempted);
        }
        let opened = self.mailstore.open_operation_sequence().await;
        let mut lane = opened.map_err(|error| store_error_result(&error))?;
        let is_forward = envelope.custody.forwarded_by.is_some();
        let delivered = match &self.sieve {
            Some(sieve) => {
                let mail = incoming_mail(envelope);
                let mut recipients = Vec::with_capacity(targets.len());
                for ((account, recipient), envelope_to) in targets.iter().zip(&addressed) {
                    let original = recipient.original_recipient.as_ref();
                    recipients.push(IncomingRecipient {
                        owner: &account.address,
                        envelope_to,
                        other_envelope_to: &[],
                        original: original.map(|(kind, address)| (&**kind, &**address)),
                        notify: recipient.notify,
                        is_junk: mail.provenance.is_junk,
                        is_junk_enforced: matches!(
                            envelope.origin,
                            QueuedMessageOrigin::EnforcedJunk(..)
                        ),
                        // A rejected journal report stays queued, and a forward returns to its owner.
                        may_reject: envelope.origin == QueuedMessageOrigin::Journal
                            || (is_forward && recipient.target.is_some()),
                    });
                }
                sieve.deliver(&mut lane, delivery, &mail, &recipients).await
            }
            None => self.mailstore.deliver(&mut lane, delivery).await,
        };
        let results = delivered.map_err(|error| store_error_result(&error))?;
        if let Some(key) = transmission {
            let delivered = targets.iter().zip(&results);
            let delivered = delivered.filter_map(|((target, _), outcome)| match outcome {
                Ok(DeliveryOutcome::Delivered(place) | DeliveryOutcome::Duplicate(place)) => {
                    Some(DeliveryAckConfirmation {
                        account: target.account,
                        mailbox: place.mailbox,
                        uid: place.uid,
                        key,
                    })
                }
                _ => None,
            });
            tokio::spawn(delivery_confirmation::confirm_deliveries(
                delivered.collect(),
                key,
                Arc::clone(&attempt.lease),
                self.forwarder.as_ref().map(|onward| onward.srs.tables()),
                Arc::clone(&self.mailstore),
            ));
        }
        let convert = if is_forward { to_forward_result } else { to_delivery_result };
        Ok(results.into_iter().map(convert).collect())
    }

    /// Reads and prepares the message once memory is available.
    async fn read(
        &self,
        attempt: &DeliveryAttempt,
    ) -> Result<(Arc<PreparedMessage>, Reservation), DeliveryResult> {
        let sender = attempt.job.envelope.account;
        let owner = sender.map_or(ResourceOwner::Server, |id| ResourceOwner::Account(id.0));
        let peak = message_peak(attempt.job.size.into());
        let pool = self.mailstore.memory_pool();
        let memory = pool.reserve(MemoryUse::Queue, owner, peak).await;
        let memory = memory.map_err(|error| store_error_result(&error.into()))?;
        let whole = attempt.body.read_message(usize::MAX).await.map_err(|error| match error {
            BodyReadError::Store(error) => store_error_result(&error),
            BodyReadError::Gone => unreadable_body_result(),
        })?;
        let prepared = tokio::task::spawn_blocking(move || PreparedMessage::new(&whole)).await;
        match prepared {
            Ok(Ok(message)) => Ok((Arc::new(message), memory)),
            Ok(Err(error)) => Err(store_error_result(&error)),
            Err(_panic) => Err(deferred_result("4.3.0", "the message could not be prepared")),
        }
    }
}

impl MailTransport for LocalTransport {
    fn open<'a>(
        &'a self,
        _destination: &'a Domain,
    ) -> BoxFuture<'a, Result<Box<dyn TransportConnection>, UnreachableDestination>> {
        let connection = LocalConnection {
            transport: self.clone(),
            backends: self.backends.clone().map(BackendSession::new),
        };
        async move { Ok(Box::new(connection) as Box<dyn TransportConnection>) }.boxed()
    }
}

struct LocalConnection {
    transport: LocalTransport,
    backends: Option<BackendSession>,
}

impl TransportConnection for LocalConnection {
    fn send<'a>(&'a mut self, attempt: &'a DeliveryAttempt) -> BoxFuture<'a, AttemptResults> {
        self.transport.deliver(attempt, self.backends.as_mut()).boxed()
    }

    fn is_open(&self) -> bool {
        true
    }

    fn close(self: Box<Self>) -> BoxFuture<'static, ()> {
        match self.backends {
            Some(backends) => backends.close().boxed(),
            None => async {}.boxed(),
        }
    }
}

async fn has_domain(directory: &dyn AccountDirectory, domain: &Domain) -> Result<bool, StoreError> {
    // Probe with the postmaster (RFC 5321 §4.5.1): in a local domain the result is never
    // `NotLocal`, even if that address does not exist.
    let Ok(postmaster) = Address::parse(&format!("postmaster@{domain}")) else {
        return Ok(false);
    };
    Ok(directory.resolve(&postmaster).await? != RecipientResolution::NotLocal)
}

/// Distinct accounts that the recipients resolve to.
fn targets<'a>(
    job: &'a ClaimedDeliveryJob,
    resolved: &'a [Result<AddressTargets, DeliveryResult>],
) -> Vec<Target<'a>> {
    let mut targets: Vec<Target<'a>> = Vec::new();
    for ((_, recipient), found) in job.recipients.iter().zip(resolved) {
        for target in found.iter().flat_map(|found| &found.accounts) {
            if targets.iter().all(|(known, _)| known.account != target.account) {
                targets.push((target, recipient));
            }
        }
    }
    targets
}

/// Traces the targets of a queued address that is an alias, or whose account has been renamed. Their
/// outcomes appear under their own addresses.
fn trace_expansion(queued: &Address, found: &AddressTargets) {
    let user = RecipientDelimiters::default().users(queued).pop();
    let user = &user.as_ref().unwrap_or(queued).local;
    let is_queued = |to: &Address| {
        let is_same = |local: &str| to.local.as_str().eq_ignore_ascii_case(local);
        to.domain == queued.domain && (is_same(user.as_str()) || is_same(queued.local.as_str()))
    };
    let accounts = found.accounts.iter().chain(&found.filed);
    let targets = (accounts.map(|to| &to.address))
        .chain(&found.elsewhere)
        .chain(found.external.iter().map(|to| &to.address));
    if !targets.clone().any(is_queued) {
        let targets: Vec<String> = targets.map(Address::to_string).collect();
        note_for("forwarded", queued, targets.join(", "));
    }
}

/// Key that identifies the queued message.
fn deduplication_key(attempt: &DeliveryAttempt) -> DeduplicationKey {
    let mut hasher = blake3::Hasher::new_derive_key("mailrook queued delivery key 1");
    hasher.update(&attempt.shard.0.to_le_bytes());
    hasher.update(&attempt.job.id.message.0.to_le_bytes());
    hasher.update(&attempt.job.hash.0);
    DeduplicationKey(*hasher.finalize().as_bytes())
}

#[cfg(test)]
mod tests;
