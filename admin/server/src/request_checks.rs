//! Checks of a request's arguments that need no store. A client may repeat them, to name the option
//! or the line at fault, but must never be alone in making one.

use chrono::DateTime;
use mailrook_admin_api::{
    AdminRequest, DelegationRequest, JournalRequest, LifecycleRequest, RESTORE_STAGING_PREFIX,
    VacationInfo, new_address,
};
use mailrook_types::Timestamp;

/// Refuses a request that would succeed, but not have the effect that it appears to have.
pub(crate) fn check_request(request: &AdminRequest) -> Result<(), String> {
    match request {
        // A restored account gets the address that it had.
        AdminRequest::Lifecycle(LifecycleRequest::AccountRename { from, .. })
            if from.local.as_str().starts_with(RESTORE_STAGING_PREFIX) =>
        {
            Ok(())
        }
        AdminRequest::AccountAdd { address, .. }
        | AdminRequest::Lifecycle(LifecycleRequest::AccountRename { to: address, .. })
        | AdminRequest::Delegation(DelegationRequest::TeamAdd { address, .. }) => {
            new_address::check(address)
        }
        AdminRequest::Journal(JournalRequest::Add(journal)) => new_address::check(&journal.to),
        AdminRequest::AliasAdd { address, .. } if address.local.as_str() == "*" => Err(format!(
            "an alias has no wildcards; for all addresses of {}, set the domain's catch-all",
            address.domain
        )),
        AdminRequest::AliasAdd { address, targets } => {
            new_address::check(address)?;
            targets.iter().try_for_each(new_address::check)
        }
        AdminRequest::VacationSet { vacation, force, .. } if vacation.enabled && !*force => {
            check_vacation(vacation)
        }
        _ => Ok(()),
    }
}

fn check_vacation(vacation: &VacationInfo) -> Result<(), String> {
    // An omitted text selects the default one.
    let bodies = Vec::from_iter(vacation.text.iter().chain(&vacation.html));
    if !bodies.is_empty() && bodies.iter().all(|body| body.trim().is_empty()) {
        return Err("the text is empty; specify a text, or turn the reply off".to_owned());
    }
    if let Some(until) = &vacation.until
        && let Ok(end) = DateTime::parse_from_rfc3339(until)
        && end.timestamp() <= Timestamp::now().as_secs()
    {
        return Err(format!("the end, {until}, is in the past; specify a later one, or none"));
    }
    Ok(())
}
