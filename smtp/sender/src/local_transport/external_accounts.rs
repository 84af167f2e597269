//! Delivery to users at external back ends, with the forwarding of their accounts.
//!
//! If the account keeps a copy, the back end gets it before the forwards are queued. A copy that
//! the back end defers for days, or until the cutover, is therefore still forwarded only once.

use futures::future::join_all;
use mailrook_sieve_delivery::{ExternalDelivery, ExternalForwarding, IncomingRecipient};
use mailrook_store_api::{MailboxRecipient, meta::ExternalRecipient, shard::QueuedRecipient};
use mailrook_types::{AccountId, Address, Flags};

use super::{
    LocalTransport, deduplication_key, final_prefix, resolution::account_record,
    results::store_error_result,
};
use crate::{
    DeliveryAttempt, DeliveryDiagnostic, DeliveryResult,
    backend_transport::BackendSession,
    queued_provenance::{incoming_mail, provenance},
};

/// Account at a back end that forwards its mail.
struct ForwardingAccount {
    id: AccountId,
    address: Address,
    forwarding: ExternalForwarding,
}

impl LocalTransport {
    /// Delivers to the recipients with these indices in the job, and fills in their `results`.
    pub(super) async fn deliver_external(
        &self,
        attempt: &DeliveryAttempt,
        backends: &mut BackendSession,
        recipients: Vec<(usize, ExternalRecipient)>,
        results: &mut [DeliveryResult],
    ) {
        let queued = &attempt.job.recipients;
        let mut lookups = Vec::with_capacity(recipients.len());
        for (place, to) in &recipients {
            lookups.push(self.forwarding_account(&queued[*place].1, to.account));
        }
        let accounts = join_all(lookups).await;
        let (mut copies, mut waiting) = (Vec::new(), Vec::new());
        for ((place, to), account) in recipients.into_iter().zip(accounts) {
            match account {
                Ok(None) => copies.push((place, to)),
                Ok(Some(account)) => {
                    match self.forward_for(attempt, place, &account, false).await {
                        Ok(true) => results[place] = forwarded_result(),
                        Ok(false) => {
                            copies.push((place, to));
                            waiting.push((place, account));
                        }
                        Err(result) => results[place] = result,
                    }
                }
                Err(result) => results[place] = result,
            }
        }
        if !copies.is_empty() {
            backends.deliver(attempt, copies, results).await;
        }
        for (place, account) in waiting {
            if matches!(results[place], DeliveryResult::Delivered { .. })
                && let Err(result) = self.forward_for(attempt, place, &account, true).await
            {
                results[place] = result;
            }
        }
    }

    /// Returns the recipient's account if its forwarding applies.
    async fn forwarding_account(
        &self,
        recipient: &QueuedRecipient,
        account: Option<AccountId>,
    ) -> Result<Option<ForwardingAccount>, DeliveryResult> {
        // A forward that has failed comes back as a direct filing, and must not leave again.
        let is_filed = (recipient.target.as_ref()).is_some_and(|to| to.filing.is_some());
        let (Some(sieve), Some(id), false) = (&self.sieve, account, is_filed) else {
            return Ok(None);
        };
        let forwarding = sieve.external_forwarding(id).await;
        let Some(forwarding) = forwarding.map_err(|error| store_error_result(&error))? else {
            return Ok(None);
        };
        let address = account_record(&*self.directory, id).await?.address;
        Ok(Some(ForwardingAccount { id, address, forwarding }))
    }

    /// Queues the account's forwards; false if the back end must first store a copy. The message is
    /// read anew each time, so that a slow back end holds none of the memory for local deliveries.
    async fn forward_for(
        &self,
        attempt: &DeliveryAttempt,
        place: usize,
        account: &ForwardingAccount,
        is_stored: bool,
    ) -> Result<bool, DeliveryResult> {
        let (Some(sieve), Some(onward)) = (&self.sieve, &self.forwarder) else {
            return Err(DeliveryResult::NotAttempted);
        };
        let (message, _memory) = self.read(attempt).await?;
        // Once the back end has its copy, giving up would only make it get another.
        if !is_stored && attempt.lease.ensure_valid().await.is_err() {
            return Err(DeliveryResult::NotAttempted);
        }
        let (envelope, recipient) = (&attempt.job.envelope, &attempt.job.recipients[place].1);
        let original = recipient.original_recipient.as_ref();
        let delivery = ExternalDelivery {
            message,
            key: deduplication_key(attempt),
            copy: MailboxRecipient {
                account: account.id,
                mailbox: None,
                instead_of: None,
                prefix: final_prefix(envelope, &recipient.address, &account.address),
                flags: Flags::default(),
            },
            mail: incoming_mail(envelope),
            recipient: IncomingRecipient {
                envelope_to: &recipient.address,
                original: original.map(|(kind, address)| (&**kind, &**address)),
                notify: recipient.notify,
                is_junk: provenance(envelope).is_junk,
                ..IncomingRecipient::new(&account.address)
            },
            is_stored,
        };
        let forwarding = sieve.forward_external(&account.forwarding, &delivery, &*onward.queue);
        // Boxed, because most deliveries never need this large future.
        let forwarded = Box::pin(forwarding).await;
        forwarded.map_err(|error| store_error_result(&error))
    }
}

/// As for a local account, this is the final delivery: the forwards request no success DSN.
fn forwarded_result() -> DeliveryResult {
    DeliveryResult::Delivered {
        status: DeliveryDiagnostic::local("2.1.5", "delivered"),
        reports: false,
        is_final: true,
    }
}
