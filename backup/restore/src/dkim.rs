//! Restore of a recreated domain's DKIM keys, whose records are usually still published.

use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_admin_api::{AdminRequest, RestoreStep, RestoredSubject, Secret};
use mailrook_mailauth::DomainDkimKeys;
use mailrook_store_api::meta::{PolicyKind, PolicySubject, meta_query};
use mailrook_types::Domain;

use super::{
    account::AccountRestore, error::RestoreError, live_directory::postmaster,
    policies::restore_own_policies, recreated::Object,
};

/// Stores the keys of a domain that is about to be added. Returns false if it had none.
pub fn restore_keys(restore: &AccountRestore<'_>, domain: &Domain) -> Result<bool, RestoreError> {
    let setting = meta_query::setting(DomainDkimKeys::setting_name(domain));
    let Some(stored) = restore.directory.read(setting)? else {
        return Ok(false);
    };
    let keys = Secret::new(STANDARD.encode(stored));
    restore
        .server
        .send(AdminRequest::restore(postmaster(domain), RestoreStep::DkimKeys { keys }))?;
    let note = format!(
        "Restored: DKIM keys of {domain}. `mailrook doctor {domain}` checks their records."
    );
    restore.observer.notes(domain, &[note]);
    Ok(true)
}

/// Restores the rotation schedule of a recreated domain.
pub(super) fn restore_rotation(
    restore: &AccountRestore<'_>,
    domain: &Domain,
) -> Result<(), RestoreError> {
    let subject = (PolicySubject::Domain(domain.clone()), RestoredSubject::Domain(domain.clone()));
    let (user, kinds) = (postmaster(domain), [PolicyKind::DKIM_ROTATION]);
    let object = Object::Domain(domain);
    let notes = restore_own_policies(restore, &user, subject, object, domain.as_str(), &kinds)?;
    restore.observer.notes(domain, &notes);
    Ok(())
}
