//! Status of mail for a postmaster without a recipient. Such mail does not expire, because the
//! address must always work (RFC 5321 §4.5.1).

use mailrook_store_api::shard::QueuedRecipient;
use mailrook_types::Address;

use crate::DeliveryDiagnostic;

/// End of the reason, by which the stored status is recognised. It is a storage format, and must
/// not be reworded.
const REASON: &str = "has no recipient, and needs an alias";

pub(crate) fn vacancy(postmaster: &Address) -> DeliveryDiagnostic {
    // RFC 3463 §3.4: the system is incorrectly configured.
    DeliveryDiagnostic::local("4.3.5", format!("{postmaster} {REASON}"))
}

/// Compares the whole status, because other statuses can end with a remote host's words.
pub(crate) fn is_vacancy(status: &DeliveryDiagnostic) -> bool {
    let first_word = status.reason.as_ref().and_then(|why| why.split(' ').next());
    let postmaster = first_word.and_then(|word| Address::parse(word).ok());
    postmaster.is_some_and(|postmaster| *status == vacancy(&postmaster))
}

/// True if the last attempt for this recipient found no postmaster.
pub fn awaits_postmaster(recipient: &QueuedRecipient) -> bool {
    let last = recipient.last_diagnostic.as_deref();
    last.is_some_and(|text| is_vacancy(&DeliveryDiagnostic::parse(text)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::recipient;

    #[test]
    fn stored_vacancy_is_recognised_but_no_quotation_of_it() {
        let stored = "postmaster@a.test has no recipient, and needs an alias (4.3.5)";
        for prefix in ["", "mx.test said: 451 ", "mx.test said: 354 ", "back end old: "] {
            let mut to = recipient("postmaster@a.test");
            to.last_diagnostic = Some(format!("{prefix}{stored}"));
            assert_eq!(awaits_postmaster(&to), prefix.is_empty(), "{prefix}");
        }
    }
}
