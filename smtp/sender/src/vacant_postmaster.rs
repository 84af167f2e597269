//! Status of mail for a postmaster without a recipient. Such mail does not expire, because the
//! address must always work (RFC 5321 §4.5.1).

use mailrook_store_api::shard::QueuedRecipient;
use mailrook_types::Address;

use crate::DeliveryDiagnostic;

/// End of the reason, by which the stored status is recognised.
const REASON: &str = "has no recipient, and needs an alias";

pub(crate) fn vacancy(postmaster: &Address) -> DeliveryDiagnostic {
    // RFC 3463 §3.4: the system is incorrectly configured.
    DeliveryDiagnostic::local("4.3.5", format!("{postmaster} {REASON}"))
}

pub(crate) fn is_vacancy(status: &DeliveryDiagnostic) -> bool {
    status.status == "4.3.5"
        && status
            .reason
            .as_ref()
            .is_some_and(|why| why.ends_with(REASON))
}

/// True if the last attempt for this recipient found no postmaster.
pub fn awaits_postmaster(recipient: &QueuedRecipient) -> bool {
    let last = recipient.last_diagnostic.as_deref();
    last.is_some_and(|text| is_vacancy(&DeliveryDiagnostic::parse(text)))
}
