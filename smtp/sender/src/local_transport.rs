//! Transport for local domains: delivers DSNs to local users, mail whose shard was unreachable when
//! it arrived, and mail for users at back ends. Recipients are resolved at each attempt, so queued
//! mail follows an account that migrates to or from an external back end.
//!
//! Retrying after a lost response does not create a duplicate: the shard deduplicates each delivery
//! by a key derived from the queued message's id, or by the key of its transmission.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use mailrook_sieve_delivery::{IncomingRecipient, SieveDelivery};
use mailrook_store_api::{
    AccountDirectory, DeliveryRequest, MailQueue, MailboxRecipient, Mailstore, PreparedMessage,
    StoreError, TransmissionBegin,
    meta::{ExternalRecipient, LocalRecipient, RecipientResolution},
    shard::{
        ClaimedDeliveryJob, CommandRefusal, DeduplicationKey, DeliveryAckConfirmation,
        DeliveryOutcome, QueuedMessageOrigin, QueuedRecipient,
    },
};
use mailrook_types::{
    AccountId, Address, Domain, Flags, MailboxName, ReversePath, SpecialUse, Timestamp,
};
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::{Instant, sleep},
};

use crate::{
    AttemptResults, BackendTransport, BodyReadError, DeliveryAttempt, DeliveryDiagnostic,
    DeliveryResult, MailTransport, SrsRewriter, TransportConnection, UnreachableDestination,
    backend_transport::BackendSession,
    body::unreadable_body_result,
    delivery_confirmation,
    forwarder::Forwarder,
    is_program_account, is_system_user,
    queued_provenance::{incoming_mail, provenance},
    resolve_system_mail_reader,
};

/// Memory budget for messages being prepared, in KiB: one message of maximum size, or hundreds of
/// typical size.
const PREPARED_KIB_MAX: u32 = 64 << 10;

/// Time for which an attempt waits while a recipient migrates to or from an external back end. A
/// cutover is much shorter than the delay before the next attempt.
const SWITCH_WAIT_MAX: Duration = Duration::from_secs(5);

/// Interval at which a recipient is resolved again during a migration cutover.
const SWITCH_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Transport that delivers to local mailboxes.
#[derive(Clone)]
pub struct LocalTransport {
    directory: Arc<dyn AccountDirectory>,
    /// Authoritative directory, which is never stale. Queried before any mail is bounced.
    leader_directory: Arc<dyn AccountDirectory>,
    mailstore: Arc<dyn Mailstore>,
    memory: Arc<Semaphore>,
    forwarder: Option<Forwarder>,
    system_mail_to: Option<Address>,
    sieve: Option<Arc<SieveDelivery>>,
    backends: Option<BackendTransport>,
}

/// Local account, with the first recipient address that resolves to it.
type Target<'a> = (&'a LocalRecipient, &'a QueuedRecipient);

/// Targets that a recipient address resolves to: at least one account, remote address or external user.
struct AddressTargets {
    accounts: Vec<LocalRecipient>,
    elsewhere: Vec<Address>,
    external: Vec<ExternalRecipient>,
}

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
            memory: Arc::new(Semaphore::new(PREPARED_KIB_MAX as usize)),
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
        LocalTransport {
            forwarder: Some(Forwarder { queue, srs }),
            ..self
        }
    }

    /// Sets the recipient of DSNs for local programs and system users, such as `root`. The default is the postmaster.
    #[must_use]
    pub fn with_system_mail_to(self, system_mail_to: Option<Address>) -> LocalTransport {
        LocalTransport {
            system_mail_to,
            ..self
        }
    }

    /// Enables Sieve. Without this call, mail for accounts that have Sieve scripts is deferred.
    #[must_use]
    pub fn with_sieve(self, sieve: Arc<SieveDelivery>) -> LocalTransport {
        LocalTransport {
            sieve: Some(sieve),
            ..self
        }
    }

    /// Enables delivery to users on external back ends. Otherwise their mail is deferred.
    #[must_use]
    pub fn with_backends(self, backends: BackendTransport) -> LocalTransport {
        LocalTransport {
            backends: Some(backends),
            ..self
        }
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
            backends
                .deliver(attempt, external, &mut results.results)
                .await;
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
                return AttemptResults {
                    results: results.collect(),
                };
            }
        };
        let targets = targets(&attempt.job, &resolved);
        let results = match self.deliver_to(attempt, &message, &targets).await {
            Ok(results) => results,
            Err(outcome) => vec![outcome; targets.len()],
        };
        let missing =
            || deferred_result("4.3.0", "the store returned no result for this recipient");
        let of_account = |account: &LocalRecipient| {
            let mut answers = targets.iter().zip(&results);
            let answer = answers.find(|((target, _), _)| target.account == account.account);
            answer.map_or_else(missing, |(_, outcome)| outcome.clone())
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
                    let worst = results.into_iter().min_by_key(result_priority);
                    worst.unwrap_or_else(missing)
                }
                Err(outcome) => outcome.clone(),
            });
        }
        AttemptResults {
            results: of_recipient,
        }
    }

    /// Like [`Self::resolve`], but waits briefly while a recipient is in a migration cutover.
    async fn resolve_after_switch(
        &self,
        job: &ClaimedDeliveryJob,
    ) -> Vec<Result<AddressTargets, DeliveryResult>> {
        let deadline = Instant::now() + SWITCH_WAIT_MAX;
        loop {
            let resolved = self.resolve(job).await;
            let is_switching = (resolved.iter().flatten())
                .any(|found| found.external.iter().any(|to| to.is_switching));
            if !is_switching || Instant::now() >= deadline {
                return resolved;
            }
            sleep(SWITCH_POLL_INTERVAL).await;
        }
    }

    /// Resolves each recipient to its accounts, or to a delivery result if resolution fails.
    async fn resolve(
        &self,
        job: &ClaimedDeliveryJob,
    ) -> Vec<Result<AddressTargets, DeliveryResult>> {
        let envelope = &job.envelope;
        // Inbound mail for a local account was never checked for forwarding, and forwarding it
        // could authenticate a spoofed author. The check runs when the sender resends the message.
        let is_unchecked = envelope.origin.transmission_key().is_some()
            || matches!(envelope.origin, QueuedMessageOrigin::LocalRedirect(_));
        let is_strangers = is_unchecked && envelope.account.is_none();
        let may_go_on = self.forwarder.is_some() && !is_strangers;
        // Scripts treat an SRS address as local, so it would bypass the rules for remote targets.
        let follows_srs = match envelope.origin {
            QueuedMessageOrigin::LocalRedirect(_) => false,
            QueuedMessageOrigin::Automatic => envelope.reverse_path == ReversePath::Null,
            _ => true,
        };
        let is_dsn = matches!(envelope.origin, QueuedMessageOrigin::Dsn);
        let is_program = envelope.account.is_some_and(is_program_account);
        let mut found = Vec::with_capacity(job.recipients.len());
        for (_, recipient) in &job.recipients {
            let is_system_dsn = is_dsn && (is_program || is_system_user(&recipient.address.local));
            let resolve = |directory| {
                self.resolve_one(
                    directory,
                    &recipient.address,
                    may_go_on,
                    follows_srs,
                    is_system_dsn,
                )
            };
            found.push(match resolve(&*self.directory).await {
                Err(DeliveryResult::Refused(_)) => resolve(&*self.leader_directory).await,
                resolved => resolved,
            });
        }
        found
    }

    async fn resolve_one(
        &self,
        directory: &dyn AccountDirectory,
        address: &Address,
        may_go_on: bool,
        follows_srs: bool,
        is_system_dsn: bool,
    ) -> Result<AddressTargets, DeliveryResult> {
        if let Some(onward) = self.forwarder.as_ref().filter(|_| follows_srs) {
            let sender = onward.srs.original_sender(address, Timestamp::now()).await;
            if let Some(sender) = sender.map_err(|error| store_error_result(&error))? {
                return Ok(AddressTargets {
                    accounts: Vec::new(),
                    elsewhere: vec![sender],
                    external: Vec::new(),
                });
            }
        }
        let mut resolution = directory.resolve(address).await;
        if let (Some(backends), Ok(found), true) = (&self.backends, &resolution, is_system_dsn) {
            resolution = Ok(backends.verify(found.clone()).await.resolution);
        }
        // A bounce holds the only copy of a message from cron, whose sender has no mailbox.
        if is_system_dsn && matches!(resolution, Ok(RecipientResolution::NoSuchUser)) {
            let postmaster = || Address::parse(&format!("postmaster@{}", address.domain)).ok();
            if let Some(reader) = self.system_mail_to.clone().or_else(postmaster) {
                resolution = resolve_system_mail_reader(directory, &reader).await;
            }
        }
        match resolution {
            Ok(RecipientResolution::Local {
                accounts,
                elsewhere,
                external,
            }) if elsewhere.is_empty() || may_go_on => Ok(AddressTargets {
                accounts,
                elsewhere,
                external,
            }),
            Ok(RecipientResolution::Local { .. } | RecipientResolution::NotLocal) => {
                // RFC 3463 §3.3: moved, and the new address cannot be reached from here.
                Err(refused_result(
                    "5.1.6",
                    "the address now resolves to a remote recipient",
                ))
            }
            Ok(RecipientResolution::NoSuchUser) => {
                Err(refused_result("5.1.1", "no such user here"))
            }
            Ok(RecipientResolution::TooManyTargets) => Err(refused_result(
                "5.2.4",
                "the address expands to too many recipients for one message",
            )),
            Err(error) => Err(store_error_result(&error)),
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
        let to: Vec<Address> = found.external.iter().map(|to| to.address.clone()).collect();
        let (envelope, key) = (&attempt.job.envelope, deduplication_key(attempt));
        requeued_result(onward.enqueue(envelope, message, recipient, &to, key).await)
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
        let return_path = match &envelope.reverse_path {
            ReversePath::Null => "Return-Path: <>\r\n".to_owned(),
            ReversePath::Address(address) => format!("Return-Path: <{address}>\r\n"),
        };
        let prefix = Bytes::from([return_path.as_bytes(), &envelope.prefix].concat());
        let recipient = |(target, _): &Target<'_>| MailboxRecipient {
            account: target.account,
            mailbox: target.mailbox.clone(),
            instead_of: None,
            prefix: prefix.clone(),
            flags: Flags::default(),
        };
        let mut recipients: Vec<_> = targets.iter().map(recipient).collect();
        self.mailstore.resolve_subaddresses(&mut recipients).await;
        if provenance(envelope).is_junk {
            // Spam that was queued for a back end names no mailbox.
            for copy in recipients.iter_mut().filter(|copy| copy.mailbox.is_none()) {
                copy.mailbox = self.junk_mailbox(copy.account).await;
            }
        }
        // The mailbox may already have the message, if a response was lost or the client retried.
        let transmission = envelope.origin.transmission_key();
        let delivery = DeliveryRequest {
            message: Arc::clone(message),
            received: envelope.received,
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
        let delivered = match &self.sieve {
            Some(sieve) => {
                let mail = incoming_mail(envelope);
                let mut addressed = Vec::with_capacity(targets.len());
                for target in targets {
                    let address = self.addressed_as(envelope.origin, *target).await;
                    addressed.push(address.map_err(|error| store_error_result(&error))?);
                }
                let mut recipients = Vec::with_capacity(targets.len());
                for ((account, recipient), envelope_to) in targets.iter().zip(&addressed) {
                    let original = recipient.original_recipient.as_ref();
                    recipients.push(IncomingRecipient {
                        owner: &account.address,
                        envelope_to,
                        original: original.map(|(kind, address)| (&**kind, &**address)),
                        notify: recipient.notify,
                        is_junk: mail.provenance.is_junk,
                        may_reject: false,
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
        Ok(results.into_iter().map(to_delivery_result).collect())
    }

    /// Name of an account's Junk mailbox; `None` if it has none, or cannot be read.
    async fn junk_mailbox(&self, account: AccountId) -> Option<MailboxName> {
        let list = self.mailstore.mailboxes(account).await.ok()??;
        let mut mailboxes = list.mailboxes.into_iter();
        let junk = mailboxes.find(|mailbox| mailbox.special_use == Some(SpecialUse::Junk));
        junk.map(|mailbox| mailbox.name)
    }

    /// Returns the address that scripts see as the envelope recipient. A deferred copy is queued for
    /// the account, with the address from RCPT as its ORCPT, unless the client chose its own.
    async fn addressed_as(
        &self,
        origin: QueuedMessageOrigin,
        (account, recipient): Target<'_>,
    ) -> Result<Address, StoreError> {
        let original = recipient.original_recipient.as_ref();
        let original = original.filter(|_| origin.transmission_key().is_some());
        if let Some(address) = original.and_then(|(_, named)| Address::parse_lenient(named).ok())
            && let RecipientResolution::Local { accounts, .. } =
                self.directory.resolve(&address).await?
            && accounts.iter().any(|to| to.account == account.account)
        {
            return Ok(address);
        }
        Ok(recipient.address.clone())
    }

    /// Reads and prepares the message once memory is available.
    async fn read(
        &self,
        attempt: &DeliveryAttempt,
    ) -> Result<(Arc<PreparedMessage>, SemaphorePermit<'_>), DeliveryResult> {
        let kib = attempt.job.size.div_ceil(1024).clamp(1, PREPARED_KIB_MAX);
        let permit = self.memory.acquire_many(kib).await;
        // The semaphore is never closed.
        let permit = permit.map_err(|_closed| DeliveryResult::NotAttempted)?;
        let whole = attempt
            .body
            .read_message(usize::MAX)
            .await
            .map_err(|error| match error {
                BodyReadError::Store(error) => store_error_result(&error),
                BodyReadError::Gone => unreadable_body_result(),
            })?;
        let prepared = tokio::task::spawn_blocking(move || PreparedMessage::new(&whole)).await;
        match prepared {
            Ok(Ok(message)) => Ok((Arc::new(message), permit)),
            Ok(Err(error)) => Err(store_error_result(&error)),
            Err(_panic) => Err(deferred_result(
                "4.3.0",
                "the message could not be prepared",
            )),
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
        self.transport
            .deliver(attempt, self.backends.as_mut())
            .boxed()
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
            if targets
                .iter()
                .all(|(known, _)| known.account != target.account)
            {
                targets.push((target, recipient));
            }
        }
    }
    targets
}

/// Precedence of a result when a recipient resolves to several accounts: deferred, then failed,
/// then delivered.
fn result_priority(outcome: &DeliveryResult) -> u8 {
    match outcome {
        DeliveryResult::NotAttempted => 0,
        DeliveryResult::Deferred(_) => 1,
        DeliveryResult::Refused(_) => 2,
        DeliveryResult::Delivered { .. } => 3,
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

fn to_delivery_result(outcome: Result<DeliveryOutcome, StoreError>) -> DeliveryResult {
    match outcome {
        Ok(DeliveryOutcome::Delivered(_) | DeliveryOutcome::Duplicate(_)) => {
            DeliveryResult::Delivered {
                status: DeliveryDiagnostic::local("2.1.5", "delivered"),
                reports: false,
                is_final: true,
            }
        }
        // RFC 3463 §3.3: a full mailbox may have room later.
        Ok(DeliveryOutcome::Refused(CommandRefusal::OverQuota | CommandRefusal::Limit(_))) => {
            deferred_result("4.2.2", "the mailbox is full")
        }
        // The account is being moved, created or removed; the next attempt sees the outcome.
        Ok(DeliveryOutcome::Refused(other)) => deferred_result("4.3.0", &other.to_string()),
        Err(error) => store_error_result(&error),
    }
}

fn requeued_result(queued: Result<(), StoreError>) -> DeliveryResult {
    match queued {
        Ok(()) => DeliveryResult::Delivered {
            status: DeliveryDiagnostic::local("2.1.5", "forwarded"),
            // The queue sends any DSNs for the new message.
            reports: true,
            is_final: false,
        },
        Err(error) => store_error_result(&error),
    }
}

fn no_backends_result() -> DeliveryResult {
    deferred_result("4.3.2", "delivery to back ends is disabled")
}

fn refused_result(status: &str, reason: &str) -> DeliveryResult {
    DeliveryResult::Refused(DeliveryDiagnostic::local(status, reason))
}

fn deferred_result(status: &str, reason: &str) -> DeliveryResult {
    DeliveryResult::Deferred(DeliveryDiagnostic::local(status, reason))
}

/// Result for a store error. The details are not disclosed to the sender.
fn store_error_result(error: &StoreError) -> DeliveryResult {
    tracing::debug!(%error, "cannot deliver queued mail to a local mailbox, will retry");
    match error {
        StoreError::Unacceptable(_) => {
            refused_result("5.3.0", "the mail store rejected this message")
        }
        StoreError::Full(_) => deferred_result("4.3.1", "the mail store is full"),
        StoreError::Unavailable(_) | StoreError::Internal(_) | StoreError::Damaged(_) => {
            deferred_result("4.3.0", "the mail store is temporarily unavailable")
        }
    }
}

#[cfg(test)]
mod tests;
