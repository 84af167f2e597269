//! Delivery of one message to all recipients, on the shards that hold their accounts.

use std::{collections::BTreeMap, time::Duration};

use futures::{FutureExt, future};
use mailrook_mailbox::{
    CommandRefusal, DeliverCommand, DeliverCommandRecipient, DeliveryOutcome, shard_command,
};
use mailrook_store_api::call_context::with_busy_wait_limit;
use mailrook_store_api::{
    DeliveryRequest, OperationTracker, PreparedActions, StoreError,
    shard::limits::CONFIRMED_KEY_RETENTION,
};
use mailrook_types::{OperationId, ShardId};
use tokio::time::{Instant, timeout_at};

use crate::{
    StoreClient, group_client::one_result_each, move_wait::MoveWait, upload::sieve_inline_max,
};

/// Maximum recipients per command. With a kilobyte of header fields each, they fit in one Raft log
/// entry together with the message.
const RECIPIENTS_PER_COMMAND: usize = 50;

/// Size of Sieve actions after which no further recipient joins a command.
const SIEVE_BYTES_PER_COMMAND: usize = 48 << 10;

/// Maximum attempts per command. Before each retry, the client fixes the cause of the refusal: a
/// missing body, account, or transmission start time.
const REPAIR_ATTEMPTS_MAX: usize = 4;

/// Maximum duration of a delivery with all recipients, uploads and slow shards: half the time that the sender waits
/// (RFC 5321 §4.5.3.2.6) before it sends the message again.
const DELIVERY_MAX: Duration = Duration::from_secs(5 * 60);

/// Longest wait for a busy shard. An attempt that reached the log after `CONFIRMED_KEY_RETENTION`
/// could duplicate the sender's retry, so this leaves time for one more call.
pub(crate) const DELIVERY_BUSY_WAIT_MAX: Duration =
    CONFIRMED_KEY_RETENTION.saturating_sub(Duration::from_secs(30));

type Outcome = Result<DeliveryOutcome, StoreError>;

/// Subset of a delivery's recipients that is sent to one shard in one command.
struct ShardDelivery<'a> {
    shard: ShardId,
    op: OperationId,
    /// Indexes into the delivery's recipients.
    recipients: Vec<usize>,
    /// Sieve actions of all the delivery's recipients; empty if none has scripts.
    actions: &'a [Option<PreparedActions>],
}

impl StoreClient {
    pub(crate) async fn deliver_now(
        &self,
        sequence: &mut OperationTracker,
        delivery: DeliveryRequest,
        actions: Vec<Option<PreparedActions>>,
    ) -> Result<Vec<Outcome>, StoreError> {
        let end = Instant::now() + DELIVERY_MAX;
        let late = || StoreError::Unavailable("the delivery timed out".to_owned());
        let split = timeout_at(end, self.split_by_shard(sequence, &delivery, &actions)).await;
        let (parts, mut outcomes) = split.map_err(|_elapsed| late())??;
        let deliver = |part| {
            let delivering = timeout_at(end, self.deliver_part(part, &delivery));
            delivering.map(|done| done.unwrap_or_else(|_elapsed| Err(late())))
        };
        let sending = future::join_all(parts.iter().map(deliver));
        let sent = with_busy_wait_limit(DELIVERY_BUSY_WAIT_MAX, sending).await;
        for (part, answer) in parts.iter().zip(sent) {
            match answer {
                Ok(answers) => {
                    if answers.iter().all(Result::is_ok) {
                        sequence.mark_answered(part.op);
                    }
                    for (at, outcome) in part.recipients.iter().zip(answers) {
                        outcomes[*at] = outcome;
                    }
                }
                Err(error) => {
                    for at in &part.recipients {
                        outcomes[*at] = Err(error.clone());
                    }
                }
            }
        }
        Ok(outcomes)
    }

    /// Groups the recipients by shard. A recipient whose shard cannot be found gets an error
    /// immediately. All lookups share one deadline, and after a failure the directory is not
    /// queried again.
    async fn split_by_shard<'a>(
        &self,
        sequence: &mut OperationTracker,
        delivery: &DeliveryRequest,
        actions: &'a [Option<PreparedActions>],
    ) -> Result<(Vec<ShardDelivery<'a>>, Vec<Outcome>), StoreError> {
        let mut shards: BTreeMap<ShardId, Vec<usize>> = BTreeMap::new();
        let mut outcomes = Vec::with_capacity(delivery.recipients.len());
        let end = Instant::now() + self.inner.groups.deadline();
        let mut failed = None;
        for (at, recipient) in delivery.recipients.iter().enumerate() {
            let found = match (self.inner.placement.get(recipient.account), &failed) {
                (Some(shard), _) => Ok(Some(shard)),
                (None, Some(error)) => Err(StoreError::clone(error)),
                (None, None) => timeout_at(end, self.shard_of(recipient.account))
                    .await
                    .unwrap_or_else(|_elapsed| Err(no_directory())),
            };
            outcomes.push(match found {
                Ok(Some(shard)) => {
                    shards.entry(shard).or_default().push(at);
                    // Replaced by the shard's answer.
                    Err(StoreError::Unavailable(
                        "the shard returned no result for this recipient".to_owned(),
                    ))
                }
                Ok(None) => Ok(DeliveryOutcome::Refused(CommandRefusal::NoSuchAccount)),
                Err(error) => {
                    failed = Some(error.clone());
                    Err(error)
                }
            });
        }
        self.enqueue_confirmations(&delivery.confirmed_acks).await?;
        let mut parts = Vec::with_capacity(shards.len());
        for (shard, recipients) in shards {
            for recipients in split_into_commands(recipients, actions) {
                parts.push(ShardDelivery {
                    shard,
                    op: sequence.begin_operation(),
                    recipients,
                    actions,
                });
            }
        }
        Ok((parts, outcomes))
    }

    /// Delivers to one shard, and to other shards for recipients whose accounts have moved there. A recipient whose
    /// move takes too long does not make the others fail.
    async fn deliver_part(
        &self,
        part: &ShardDelivery<'_>,
        delivery: &DeliveryRequest,
    ) -> Result<Vec<Outcome>, StoreError> {
        let mut outcomes = self.send_delivery(part, delivery).await?;
        let mut move_wait = self.begin_move_wait();
        loop {
            let is_elsewhere = |of: &DeliveryOutcome| {
                matches!(of, DeliveryOutcome::Refused(CommandRefusal::AccountNotHere))
            };
            let left = (0..outcomes.len()).filter(|at| is_elsewhere(&outcomes[*at]));
            let left: Vec<usize> = left.collect();
            if left.is_empty() {
                return Ok(outcomes.into_iter().map(Ok).collect());
            }
            let followed =
                self.redeliver_to_moved(part, delivery, &left, &mut outcomes, &mut move_wait);
            if let Err(error) = followed.await {
                let or_error = |of: DeliveryOutcome| match is_elsewhere(&of) {
                    true => Err(error.clone()),
                    false => Ok(of),
                };
                return Ok(outcomes.into_iter().map(or_error).collect());
            }
        }
    }

    /// Retries the delivery for recipients whose accounts have moved.
    async fn redeliver_to_moved(
        &self,
        part: &ShardDelivery<'_>,
        delivery: &DeliveryRequest,
        left: &[usize],
        outcomes: &mut [DeliveryOutcome],
        move_wait: &mut MoveWait,
    ) -> Result<(), StoreError> {
        let mut parts: BTreeMap<ShardId, Vec<usize>> = BTreeMap::new();
        for (number, at) in left.iter().enumerate() {
            let account = delivery.recipients[part.recipients[*at]].account;
            match number {
                0 => self.wait_for_moved_account(account, move_wait).await?,
                _ => self.inner.placement.mark_stale(account),
            }
            match self.shard_of(account).await? {
                Some(shard) => parts.entry(shard).or_default().push(*at),
                None => outcomes[*at] = DeliveryOutcome::Refused(CommandRefusal::NoSuchAccount),
            }
        }
        for (shard, places) in parts {
            // Retrying the same operation is safe, because each account caches its own reply.
            let of_shard = ShardDelivery {
                shard,
                op: part.op,
                recipients: places.iter().map(|at| part.recipients[*at]).collect(),
                actions: part.actions,
            };
            let answers = self.send_delivery(&of_shard, delivery).await?;
            for (at, answer) in places.into_iter().zip(answers) {
                outcomes[at] = answer;
            }
        }
        Ok(())
    }

    async fn send_delivery(
        &self,
        part: &ShardDelivery<'_>,
        delivery: &DeliveryRequest,
    ) -> Result<Vec<DeliveryOutcome>, StoreError> {
        let accounts: Vec<_> =
            (part.recipients.iter()).map(|at| delivery.recipients[*at].account).collect();
        let transmission = delivery.begun;
        let mut begun = None;
        for _ in 0..REPAIR_ATTEMPTS_MAX {
            let source = self.send_body(part.shard, &delivery.message).await?;
            let mut actions = Vec::new();
            for of_recipient in part.recipients.iter().filter_map(|at| part.actions.get(*at)) {
                actions.push(match of_recipient {
                    Some(of) => Some(self.send_sieve_bodies(part.shard, of).await?),
                    None => None,
                });
            }
            let batch =
                self.inner.confirmations.take_for_delivery(part.shard, &accounts, delivery.key);
            // This process has just confirmed an identical message, so the shard would ask for the
            // transmission's start time.
            let mut carried = batch.carried.iter();
            if let Some(transmission) = transmission
                && begun.is_none()
                && carried.any(|confirmation| Some(confirmation.key) == delivery.key)
            {
                begun = Some(self.log_time_of(transmission, part.shard).await?);
            }
            let recipients = part.recipients.iter().map(|at| {
                let recipient = &delivery.recipients[*at];
                DeliverCommandRecipient {
                    account: recipient.account,
                    mailbox: recipient.mailbox.clone(),
                    instead_of: recipient.instead_of.clone(),
                    prefix: recipient.prefix.to_vec(),
                    flags: recipient.flags.clone(),
                }
            });
            let command = DeliverCommand {
                op: part.op,
                body: delivery.message.to_new_body(source),
                received: delivery.received,
                key: delivery.key,
                recipients: recipients.collect(),
                confirmed_acks: batch.carried.clone(),
            };
            let call = match transmission {
                None => shard_command::deliver(command),
                Some(_) => shard_command::transmission(command, begun, actions),
            };
            let answers = self.send_with_confirmations(batch, part.shard, &call).await?;
            let answers = one_result_each(answers, part.recipients.len())?;
            let needed = DeliveryOutcome::Refused(CommandRefusal::TransmissionTimeNeeded);
            if let Some(transmission) = transmission.filter(|_| answers.contains(&needed)) {
                begun = Some(self.log_time_of(transmission, part.shard).await?);
            }
            if !self.repair_refusals(part, delivery, &answers).await? {
                // The body is transferred once for all of them.
                let bytes_each = delivery.message.stored_len() / accounts.len().max(1);
                for account in &accounts {
                    self.inner.loads.record_request(*account, part.shard, bytes_each);
                }
                return Ok(answers);
            }
            // The shard caches successful deliveries but not refusals, so retrying the same
            // operation completes the rest.
        }
        Err(StoreError::Unavailable(
            "the shard repeatedly reported the message body or the account as missing".to_owned(),
        ))
    }

    /// Fixes the cause of a refusal, if possible. Returns true if the command should be retried.
    async fn repair_refusals(
        &self,
        part: &ShardDelivery<'_>,
        delivery: &DeliveryRequest,
        answers: &[DeliveryOutcome],
    ) -> Result<bool, StoreError> {
        let mut repeat = false;
        for (at, answer) in part.recipients.iter().zip(answers) {
            match answer {
                DeliveryOutcome::Refused(
                    CommandRefusal::BodyMissing | CommandRefusal::TransmissionTimeNeeded,
                ) => repeat = true,
                DeliveryOutcome::Refused(CommandRefusal::NoSuchAccount) => {
                    repeat |= self.recover_account(delivery.recipients[*at].account).await?;
                }
                _ => {}
            }
        }
        Ok(repeat)
    }
}

/// Splits the recipients of one shard, so that each command fits in a Raft log entry.
fn split_into_commands(
    recipients: Vec<usize>,
    actions: &[Option<PreparedActions>],
) -> Vec<Vec<usize>> {
    let mut commands: Vec<Vec<usize>> = Vec::new();
    let mut bytes = 0;
    for at in recipients {
        let len = actions.get(at).and_then(Option::as_ref).map_or(0, |of| {
            let metadata: usize = of.bodies.iter().map(|body| body.metadata_len()).sum();
            of.encoded_len() + metadata + sieve_inline_max(of)
        });
        match commands.last_mut() {
            Some(last)
                if last.len() < RECIPIENTS_PER_COMMAND
                    && bytes + len <= SIEVE_BYTES_PER_COMMAND =>
            {
                last.push(at);
                bytes += len;
            }
            _ => {
                commands.push(vec![at]);
                bytes = len;
            }
        }
    }
    commands
}

fn no_directory() -> StoreError {
    StoreError::Unavailable("the directory lookup timed out".to_owned())
}
