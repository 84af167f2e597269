//! Delivery results of the local transport, with their enhanced status codes (RFC 3463).

use mailrook_store_api::{
    StoreError,
    shard::{CommandRefusal, DeliveryOutcome, SieveDeliveryRefusal},
};

use crate::{DeliveryDiagnostic, DeliveryResult};

/// Precedence of a result when a recipient resolves to several accounts: deferred, then failed,
/// then delivered.
pub(super) fn result_priority(outcome: &DeliveryResult) -> u8 {
    match outcome {
        DeliveryResult::NotAttempted => 0,
        DeliveryResult::Deferred(_) => 1,
        DeliveryResult::Refused(_) => 2,
        DeliveryResult::Delivered { .. } => 3,
    }
}

pub(super) fn to_delivery_result(outcome: Result<DeliveryOutcome, StoreError>) -> DeliveryResult {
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

/// Like [`to_delivery_result`], for an account's forward, which the target's script may reject.
pub(super) fn to_forward_result(outcome: Result<DeliveryOutcome, StoreError>) -> DeliveryResult {
    match outcome {
        Ok(DeliveryOutcome::Refused(CommandRefusal::SieveDelivery(
            SieveDeliveryRefusal::Rejected(reason),
        ))) => refused_result("5.7.1", &reason),
        other => to_delivery_result(other),
    }
}

pub(super) fn requeued_result(queued: Result<(), StoreError>) -> DeliveryResult {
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

pub(super) fn missing_result() -> DeliveryResult {
    deferred_result("4.3.0", "the store returned no result for this recipient")
}

pub(super) fn no_backends_result() -> DeliveryResult {
    deferred_result("4.3.2", "delivery to back ends is disabled")
}

pub(super) fn refused_result(status: &str, reason: &str) -> DeliveryResult {
    DeliveryResult::Refused(DeliveryDiagnostic::local(status, reason))
}

pub(super) fn deferred_result(status: &str, reason: &str) -> DeliveryResult {
    DeliveryResult::Deferred(DeliveryDiagnostic::local(status, reason))
}

/// Result for a store error. The details are not disclosed to the sender.
pub(super) fn store_error_result(error: &StoreError) -> DeliveryResult {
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
