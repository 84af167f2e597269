//! Delivery confirmations. Once the sender has received the acknowledgement, the same bytes count
//! as a new message rather than a retransmission.

use mailrook_kv::KvError;

use crate::{
    DeliveryAckConfirmation,
    deduplication::StoredDelivery,
    limits::{CONFIRMED_KEY_RETENTION, millis},
    record::DeduplicationRecord,
    transaction::ShardTransaction,
    transmissions::AcceptedTransmission,
};

/// Result of applying a batch of delivery confirmations.
pub(crate) struct ConfirmResult {
    /// Confirmations for accounts that are on other shards.
    pub elsewhere: Vec<DeliveryAckConfirmation>,
    /// Number of deduplication keys that were rescheduled in the expiry queue.
    pub kept: u32,
}

/// Releases the deduplication keys. Keys of client transmissions are kept for a while, because
/// earlier attempts may still arrive; all other keys are deleted.
pub(crate) fn apply(
    tx: &mut ShardTransaction<'_>,
    confirmations: &[DeliveryAckConfirmation],
) -> Result<ConfirmResult, KvError> {
    let mut result = ConfirmResult { elsewhere: Vec::new(), kept: 0 };
    for confirmation in confirmations {
        let Some(mut account) = tx.account(confirmation.account)? else {
            continue;
        };
        if account.record.is_moved_or_moving() {
            result.elsewhere.push(*confirmation);
            continue;
        }
        let stored = StoredDelivery::read(&account, confirmation.mailbox, &confirmation.key)?;
        // If the UID differs, the key belongs to a later delivery of the same bytes, and this is a
        // duplicate confirmation of the earlier one.
        let Some(stored) = stored.filter(|stored| stored.record.uid == confirmation.uid.get())
        else {
            continue;
        };
        match stored.record.transmission {
            None => stored.delete(&mut account),
            // Do not revive an expired key just because the cleanup has not reached it yet.
            Some(known) if known.is_confirmed || stored.record.expires_ms <= account.now => {
                continue;
            }
            Some(known) => {
                let record = DeduplicationRecord {
                    expires_ms: account.now.saturating_add(millis(CONFIRMED_KEY_RETENTION)),
                    transmission: Some(AcceptedTransmission { is_confirmed: true, ..known }),
                    ..stored.record
                };
                stored.replace(&mut account, record);
                result.kept += 1;
            }
        }
        account.commit();
    }
    Ok(result)
}
