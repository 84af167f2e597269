//! Confirmations: the sender has seen the acknowledgement, so the same bytes sent again are a new
//! message.

use mailrook_kv::KvError;

use crate::{
    DeliveryAckConfirmation,
    deduplication::StoredDelivery,
    limits::{CONFIRMED_KEY_RETENTION, millis},
    record::DeduplicationRecord,
    transaction::ShardTransaction,
    transmission::AcceptedTransmission,
};

/// Result of some confirmations.
pub(crate) struct ConfirmResult {
    /// Confirmations of accounts that are on other shards.
    pub elsewhere: Vec<DeliveryAckConfirmation>,
    /// Number of deduplication keys that got a new time in the expiry queue.
    pub kept: u32,
}

/// Releases the deduplication keys. Those of transmissions are kept for a while, as earlier attempts
/// may still arrive; the others are deleted.
pub(crate) fn apply(
    tx: &mut ShardTransaction<'_>,
    confirmations: &[DeliveryAckConfirmation],
) -> Result<ConfirmResult, KvError> {
    let mut result = ConfirmResult {
        elsewhere: Vec::new(),
        kept: 0,
    };
    for confirmation in confirmations {
        let Some(mut account) = tx.account(confirmation.account)? else {
            continue;
        };
        if account.record.is_moved_or_moving() {
            result.elsewhere.push(*confirmation);
            continue;
        }
        let stored = StoredDelivery::read(&account, confirmation.mailbox, &confirmation.key)?;
        // With another UID, the key belongs to a later delivery of the same bytes: this confirmation
        // of an earlier one is a repetition.
        let Some(stored) = stored.filter(|stored| stored.record.uid == confirmation.uid.get())
        else {
            continue;
        };
        match stored.record.transmission {
            None => stored.delete(&mut account),
            // An expired key must not come back because the cleanup has not reached it yet.
            Some(known) if known.is_confirmed || stored.record.expires_ms <= account.now => {
                continue;
            }
            Some(known) => {
                let record = DeduplicationRecord {
                    expires_ms: account.now.saturating_add(millis(CONFIRMED_KEY_RETENTION)),
                    transmission: Some(AcceptedTransmission {
                        is_confirmed: true,
                        ..known
                    }),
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
