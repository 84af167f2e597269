//! Defers new mail for addresses whose undeliverable mail has filled the queue.
//!
//! Undeliverable mail is held rather than dropped, so its store stays bounded only if clients keep
//! further mail for such an address in their own queues.

use mailrook_sender::FailingTargets;
use mailrook_smtp_proto::{EnhancedCode, ReplyCode, SmtpReply};

use super::recipient::RecipientRoute;

/// Defers a recipient if all that it resolves to is failing; `delivery` holds the copies of single
/// failing members. The reply does not disclose an alias's targets.
pub(crate) async fn check(
    failing: &FailingTargets,
    route: &RecipientRoute,
) -> Result<(), SmtpReply> {
    let named = &route.address;
    let targets: Vec<_> = route.destinations().collect();
    let mut are_all_failing = !targets.is_empty();
    for (address, _) in &targets {
        are_all_failing = are_all_failing && failing.contains(address).await;
    }
    let is_alias_of_one = matches!(targets[..], [(only, _)] if only != named);
    if are_all_failing || (is_alias_of_one && failing.contains(named).await) {
        return Err(SmtpReply::new(
            ReplyCode::InsufficientStorage452,
            EnhancedCode::SYSTEM_FULL,
            format!("too much undeliverable mail for {named}, try again later"),
        ));
    }
    Ok(())
}
