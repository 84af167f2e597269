//! Reports a full quarantine, for `status`.

use mailrook_admin_api::{Finding, Severity, Subsystem};
use mailrook_sender::{is_quarantine_full, with_timeout};
use mailrook_store_api::AccountDirectory;

/// Returns a problem while the quarantine is full. An unreachable directory is reported separately.
pub async fn quarantine_problem(directory: &dyn AccountDirectory) -> Option<Finding> {
    let is_full = with_timeout(is_quarantine_full(directory)).await.ok()?;
    let found = "The quarantine is full, so mail that a rule or hook would hold is deferred.";
    let advice = "Review it with `mailrook queue list --reason rule`, release wanted mail by ID, and \
        remove the rest with `mailrook queue delete --reason rule`. Or raise \
        `outgoing.quarantine_size_max` and restart. Mail is accepted again within a minute.";
    is_full.then(|| {
        Finding::new(Severity::Warning, "queue", &"quarantine", found.to_owned())
            .with_advice(advice)
            .in_subsystem(Subsystem::Queue)
    })
}
