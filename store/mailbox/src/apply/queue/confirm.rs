//! Confirmations that the senders of queued messages have received the acknowledgements.

use super::enqueue::{read_transmissions, write_transmissions};
use crate::{
    EnqueueAckConfirmation, QueueReply,
    apply::table,
    slot_of_table_key, table_slots,
    transaction::{HandlerResult, ShardTransaction},
    transmissions::TRANSMISSIONS_TABLE,
};

pub(super) fn apply(
    tx: &mut ShardTransaction<'_>,
    confirmations: &[EnqueueAckConfirmation],
) -> HandlerResult<QueueReply> {
    let mut elsewhere = Vec::new();
    for confirmation in confirmations {
        let EnqueueAckConfirmation { key, transmission_id } = confirmation;
        if !table_slots::is_here(
            tx.view.as_read_view(),
            slot_of_table_key(TRANSMISSIONS_TABLE, &key.0),
        )? {
            elsewhere.push(*confirmation);
            continue;
        }
        let before = read_transmissions(tx, key)?;
        let mut transmissions = before.clone();
        // Transmissions with a start time are kept for a while, because earlier attempts may still
        // arrive.
        transmissions.0.retain(|one| one.id != *transmission_id || one.accepted.is_some());
        for one in &mut transmissions.0 {
            if let Some(accepted) = one.accepted.as_mut().filter(|_| one.id == *transmission_id) {
                accepted.is_confirmed = true;
            }
        }
        if transmissions.0.is_empty() {
            table::remove(tx, TRANSMISSIONS_TABLE, &key.0)?;
        } else if transmissions != before {
            write_transmissions(tx, key, &transmissions)?;
        }
    }
    Ok(if elsewhere.is_empty() {
        QueueReply::Done
    } else {
        QueueReply::ConfirmationsNotHere(elsewhere)
    })
}
