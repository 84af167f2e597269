//! Transport for local domains: reports to users, and mail whose shard could not be reached when it arrived.
//!
//! An attempt whose answer was lost does not create a second copy: the shard recognises each delivery by a key made
//! from the queued message's id, or by the key of its transmission.

use std::sync::Arc;

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use mailrook_store_api::{
    AccountDirectory, DeliveryRequest, MailQueue, MailboxRecipient, Mailstore, PreparedMessage,
    StoreError, TransmissionBegin,
    meta::{LocalRecipient, RecipientResolution},
    shard::{
        ClaimedDeliveryJob, CommandRefusal, DeduplicationKey, DeliveryAckConfirmation,
        DeliveryOutcome, QueuedMessageOrigin, QueuedRecipient,
    },
};
use mailrook_types::{Address, Domain, Flags, ReversePath, Timestamp};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::{
    AttemptResults, BodyReadError, DeliveryAttempt, DeliveryDiagnostic, DeliveryResult,
    MailTransport, SrsRewriter, TransportConnection, UnreachableDestination,
    body::unreadable_body_result, delivery_confirmation, forwarder::Forwarder, is_program_account,
    is_system_user, resolve_system_mail_reader,
};

/// Memory for messages that are being prepared, in KiB: one of the largest size, or hundreds of the usual one.
const PREPARED_KIB_MAX: u32 = 64 << 10;

/// Transport that delivers to local mailboxes.
#[derive(Clone)]
pub struct LocalTransport {
    directory: Arc<dyn AccountDirectory>,
    mailstore: Arc<dyn Mailstore>,
    memory: Arc<Semaphore>,
    forwarder: Option<Forwarder>,
    system_mail_to: Option<Address>,
}

/// Destinations of a recipient's address, at least one account or address.
struct AddressTargets {
    accounts: Vec<LocalRecipient>,
    elsewhere: Vec<Address>,
}

impl LocalTransport {
    /// Transport for the accounts of this directory.
    pub fn new(
        directory: Arc<dyn AccountDirectory>,
        mailstore: Arc<dyn Mailstore>,
    ) -> LocalTransport {
        LocalTransport {
            directory,
            mailstore,
            memory: Arc::new(Semaphore::new(PREPARED_KIB_MAX as usize)),
            forwarder: None,
            system_mail_to: None,
        }
    }

    /// Also forwards mail for addresses that lead to other systems. Without it, reports on forwarded mail do not reach
    /// the original sender.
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

    /// True for a local domain.
    ///
    /// # Errors
    /// The directory does not answer.
    pub async fn is_local_domain(&self, domain: &Domain) -> Result<bool, StoreError> {
        // Every domain has a postmaster, or the answer that it has none (RFC 5321 §4.5.1).
        let Ok(postmaster) = Address::parse(&format!("postmaster@{domain}")) else {
            return Ok(false);
        };
        let resolution = self.directory.resolve(&postmaster).await?;
        Ok(resolution != RecipientResolution::NotLocal)
    }

    async fn deliver(&self, attempt: &DeliveryAttempt) -> AttemptResults {
        let recipients = &attempt.job.recipients;
        let resolved = self.resolve(&attempt.job).await;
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
        let targets = targets(&resolved);
        let results = match self.deliver_to(attempt, &message, &targets).await {
            Ok(results) => results,
            Err(outcome) => vec![outcome; targets.len()],
        };
        let missing = || deferred_result("4.3.0", "the store gave no answer for this recipient");
        let of_account = |account: &LocalRecipient| {
            let mut answers = targets.iter().zip(&results);
            let answer = answers.find(|(target, _)| target.account == account.account);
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

    /// Resolves each recipient to its accounts, or to the result of a failure.
    async fn resolve(
        &self,
        job: &ClaimedDeliveryJob,
    ) -> Vec<Result<AddressTargets, DeliveryResult>> {
        let envelope = &job.envelope;
        // For mail from other systems to a local account, nobody has checked if it may be forwarded, which could
        // authenticate a forged author. When it is sent again, it is checked.
        let is_strangers = matches!(envelope.origin, QueuedMessageOrigin::Inbound(_))
            && envelope.account.is_none();
        let may_go_on = self.forwarder.is_some() && !is_strangers;
        let is_dsn = matches!(envelope.origin, QueuedMessageOrigin::Dsn);
        let is_program = envelope.account.is_some_and(is_program_account);
        let mut found = Vec::with_capacity(job.recipients.len());
        for (_, recipient) in &job.recipients {
            let is_system_dsn = is_dsn && (is_program || is_system_user(&recipient.address.local));
            found.push(
                self.resolve_one(&recipient.address, may_go_on, is_system_dsn)
                    .await,
            );
        }
        found
    }

    async fn resolve_one(
        &self,
        address: &Address,
        may_go_on: bool,
        is_system_dsn: bool,
    ) -> Result<AddressTargets, DeliveryResult> {
        if let Some(onward) = &self.forwarder {
            let sender = onward.srs.original_sender(address, Timestamp::now()).await;
            if let Some(sender) = sender.map_err(|error| store_error_result(&error))? {
                return Ok(AddressTargets {
                    accounts: Vec::new(),
                    elsewhere: vec![sender],
                });
            }
        }
        let mut resolution = self.directory.resolve(address).await;
        // A bounce holds the only copy of a message from cron, whose sender has no mailbox.
        if is_system_dsn && matches!(resolution, Ok(RecipientResolution::NoSuchUser)) {
            let postmaster = || Address::parse(&format!("postmaster@{}", address.domain)).ok();
            if let Some(reader) = self.system_mail_to.clone().or_else(postmaster) {
                resolution = resolve_system_mail_reader(&*self.directory, &reader).await;
            }
        }
        match resolution {
            Ok(RecipientResolution::Local {
                accounts,
                elsewhere,
            }) if elsewhere.is_empty() || may_go_on => Ok(AddressTargets {
                accounts,
                elsewhere,
            }),
            Ok(RecipientResolution::Local { .. } | RecipientResolution::NotLocal) => {
                // RFC 3463 §3.3: moved, and the new address cannot be reached from here.
                Err(refused_result(
                    "5.1.6",
                    "the address leads to another system now",
                ))
            }
            Ok(RecipientResolution::NoSuchUser) => {
                Err(refused_result("5.1.1", "no such user here"))
            }
            Ok(RecipientResolution::TooManyTargets) => Err(refused_result(
                "5.2.4",
                "more recipients stand behind this address than one message can reach",
            )),
            Err(error) => Err(store_error_result(&error)),
        }
    }

    /// Queues the message again for the addresses that a recipient's address leads to.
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
        match onward.forward(attempt, message, recipient, to, key).await {
            Ok(()) => DeliveryResult::Delivered {
                status: DeliveryDiagnostic::local("2.1.5", "sent on"),
                // The queue reports on the forwarded message.
                reports: true,
                is_final: false,
            },
            Err(error) => store_error_result(&error),
        }
    }

    /// Delivers to each account, and returns the results in their order.
    async fn deliver_to(
        &self,
        attempt: &DeliveryAttempt,
        message: &Arc<PreparedMessage>,
        targets: &[&LocalRecipient],
    ) -> Result<Vec<DeliveryResult>, DeliveryResult> {
        if targets.is_empty() {
            return Ok(Vec::new());
        }
        // Before the lease is checked: a runner that hangs after that may deliver what another one has delivered since.
        let begun = TransmissionBegin::now();
        let envelope = &attempt.job.envelope;
        let return_path = match &envelope.reverse_path {
            ReversePath::Null => "Return-Path: <>\r\n".to_owned(),
            ReversePath::Address(address) => format!("Return-Path: <{address}>\r\n"),
        };
        let prefix = Bytes::from([return_path.as_bytes(), &envelope.prefix].concat());
        let recipient = |target: &&LocalRecipient| MailboxRecipient {
            account: target.account,
            mailbox: target.mailbox.clone(),
            instead_of: None,
            prefix: prefix.clone(),
            flags: Flags::default(),
        };
        let mut recipients: Vec<_> = targets.iter().map(recipient).collect();
        self.mailstore.resolve_subaddresses(&mut recipients).await;
        // The mailbox may already have the message: the answer was lost, or the client has sent it again.
        let transmission = match envelope.origin {
            QueuedMessageOrigin::Inbound(key) => Some(key),
            _ => None,
        };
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
        let delivered = self.mailstore.deliver(&mut lane, delivery).await;
        let results = delivered.map_err(|error| store_error_result(&error))?;
        if let Some(key) = transmission {
            let delivered = targets.iter().zip(&results);
            let delivered = delivered.filter_map(|(target, outcome)| match outcome {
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

    /// Reads and prepares the message, when there is memory for it.
    async fn read(
        &self,
        attempt: &DeliveryAttempt,
    ) -> Result<(Arc<PreparedMessage>, SemaphorePermit<'_>), DeliveryResult> {
        let kib = attempt.job.size.div_ceil(1024).clamp(1, PREPARED_KIB_MAX);
        let permit = self.memory.acquire_many(kib).await;
        // Nobody closes the semaphore.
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
        let connection = LocalConnection(self.clone());
        async move { Ok(Box::new(connection) as Box<dyn TransportConnection>) }.boxed()
    }
}

struct LocalConnection(LocalTransport);

impl TransportConnection for LocalConnection {
    fn send<'a>(&'a mut self, attempt: &'a DeliveryAttempt) -> BoxFuture<'a, AttemptResults> {
        self.0.deliver(attempt).boxed()
    }

    fn is_open(&self) -> bool {
        true
    }

    fn close(self: Box<Self>) -> BoxFuture<'static, ()> {
        async {}.boxed()
    }
}

/// Accounts behind all recipients, without duplicates.
fn targets(resolved: &[Result<AddressTargets, DeliveryResult>]) -> Vec<&LocalRecipient> {
    let mut targets: Vec<&LocalRecipient> = Vec::new();
    for target in resolved.iter().flatten().flat_map(|found| &found.accounts) {
        if targets.iter().all(|known| known.account != target.account) {
            targets.push(target);
        }
    }
    targets
}

/// Priority of a result when several accounts are behind one recipient: deferred before failed before delivered.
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
        // The account is being moved, created or removed: the next attempt sees the result.
        Ok(DeliveryOutcome::Refused(other)) => deferred_result("4.3.0", &other.to_string()),
        Err(error) => store_error_result(&error),
    }
}

fn refused_result(status: &str, reason: &str) -> DeliveryResult {
    DeliveryResult::Refused(DeliveryDiagnostic::local(status, reason))
}

fn deferred_result(status: &str, reason: &str) -> DeliveryResult {
    DeliveryResult::Deferred(DeliveryDiagnostic::local(status, reason))
}

/// Result for an error of the store. Senders learn no details of it.
fn store_error_result(error: &StoreError) -> DeliveryResult {
    tracing::debug!(%error, "cannot deliver queued mail to a local mailbox now");
    match error {
        StoreError::Unacceptable(_) => {
            refused_result("5.3.0", "the mail store cannot take this message")
        }
        StoreError::Full(_) => deferred_result("4.3.1", "the mail store has no room now"),
        StoreError::Unavailable(_) | StoreError::Internal(_) | StoreError::Damaged(_) => {
            deferred_result("4.3.0", "the mail store cannot be reached now")
        }
    }
}

#[cfg(test)]
mod tests;
