//! The forwarding setting of an account that an external back end hosts.
//!
//! The back end runs the user's scripts, so only the setting runs here, under the same rules as for
//! any account. A migration fences the account's shard, so the forwards go straight to the queue.

use std::{collections::BTreeSet, sync::Arc};

use mailrook_sieve_store::SieveError;
use mailrook_store_api::{
    MailQueue, MailboxRecipient, OutgoingMessage, PreparedMessage, StoreError,
    shard::DeduplicationKey,
};
use mailrook_trace::note_for;
use mailrook_types::{AccountId, Timestamp};

use super::{Attempt, Knowledge, SieveDelivery};
use crate::{IncomingMail, IncomingRecipient, message_text::MessageText, scripts::Chain};

/// Compiled forwarding setting of an account at a back end.
pub struct ExternalForwarding(Arc<Chain>);

/// Message for an account at a back end.
pub struct ExternalDelivery<'a> {
    /// The message.
    pub message: Arc<PreparedMessage>,
    /// Key that is the same at each attempt.
    pub key: DeduplicationKey,
    /// The account, and the header fields that precede the message.
    pub copy: MailboxRecipient,
    /// Envelope and origin of the message.
    pub mail: IncomingMail<'a>,
    /// Addresses and DSN parameters of the recipient.
    pub recipient: IncomingRecipient<'a>,
    /// True if the back end has accepted the account's own copy.
    pub is_stored: bool,
}

impl SieveDelivery {
    /// Reads an account's forwarding setting; `None` if it has no targets.
    pub async fn external_forwarding(
        &self,
        account: AccountId,
    ) -> Result<Option<ExternalForwarding>, StoreError> {
        match self.dependencies.store.list(account).await {
            Ok(sieve) => {
                let chain = Chain::of_forwarding(sieve.forwarding);
                Ok(chain.map(|chain| ExternalForwarding(Arc::new(chain))))
            }
            Err(SieveError::NoSuchAccount) => Ok(None),
            Err(error) => Err(StoreError::Unavailable(error.to_string())),
        }
    }

    /// Queues the forwards. Returns false, and queues nothing, if the account must keep a copy that
    /// the back end has not stored yet.
    pub async fn forward_external(
        &self,
        forwarding: &ExternalForwarding,
        delivery: &ExternalDelivery<'_>,
        queue: &dyn MailQueue,
    ) -> Result<bool, StoreError> {
        let text = Arc::new(MessageText::new(Arc::clone(&delivery.message)));
        let attempt = Attempt {
            service: self,
            mail: &delivery.mail,
            recipient: &delivery.recipient,
            copy: &delivery.copy,
            all_recipients: &[],
            text: &text,
            now: Timestamp::now(),
            version: 0,
        };
        let (chain, mut knowledge) = (&forwarding.0, Knowledge::default());
        let outcome = loop {
            match attempt.evaluate(chain, &mut knowledge).await? {
                Some(outcome) => break outcome,
                None => knowledge.is_heavy = true,
            }
        };
        let plan = attempt.plan(chain, &outcome, &mut knowledge).await?;
        if !plan.actions.filings.is_empty() && !delivery.is_stored {
            return Ok(false);
        }
        // Accounts that forward to the same target each own a copy, which returns to them if it fails.
        let key = blake3::keyed_hash(&delivery.key.0, &delivery.copy.account.0.to_le_bytes());
        let key = DeduplicationKey(*key.as_bytes());
        let mut targets = BTreeSet::new();
        for mail in &plan.actions.outgoing {
            let forward = OutgoingMessage {
                envelope: mail.envelope.clone(),
                message: Arc::clone(&delivery.message),
                jobs: mail.jobs.clone(),
            };
            queue.enqueue(forward, Some(key), None).await?;
            for job in &mail.jobs {
                targets.extend(job.recipients.iter().map(|to| to.address.to_string()));
            }
        }
        attempt.report(&plan);
        let owner = delivery.recipient.owner;
        if let Some(actions) = plan.summary() {
            note_for("sieve", owner, actions);
        }
        if !targets.is_empty() {
            note_for("forwarded", owner, Vec::from_iter(targets).join(", "));
        }
        Ok(true)
    }
}
