//! Passwords that an administrator had before the role, and that a lesser role may have set.
//!
//! Releases before 0.5.0 did not record who set a password, so these are only reported. See
//! `lesser_passwords` for the later ones.

use mailrook_admin_api::{Finding, Permission, RoleGrant, Severity};
use mailrook_store_api::{AccountDirectory, StoreError, meta::AccountRecord};
use mailrook_types::Timestamp;

use super::{Assignment, grants, tokens::Token};
use crate::request_handler::{AdminError, RequestHandler};

/// Grants of all administrators and tokens that may set passwords.
pub(super) struct PasswordSetters(Vec<RoleGrant>);

impl PasswordSetters {
    pub(super) async fn read(directory: &dyn AccountDirectory) -> Result<Self, StoreError> {
        let roles = grants::list::<Assignment>(directory, None).await?;
        let tokens = grants::list::<Token>(directory, None).await?;
        let mut all = Vec::from_iter(roles.into_iter().map(|role| role.grant));
        all.extend(tokens.into_iter().map(|token| token.grant));
        all.retain(|grant| Permission::Support.is_held_by(grant));
        Ok(PasswordSetters(all))
    }

    /// Names the passwords from before `granted` with the remedy, if somebody who could set them
    /// would gain a right by signing in with them.
    pub(super) fn warning(
        &self,
        record: &AccountRecord,
        grant: &RoleGrant,
        granted: Timestamp,
    ) -> Option<String> {
        let address = &record.address;
        let lesser = (self.0.iter())
            .find(|other| other.covers(&address.domain) && grant.intersection(other) != *grant)?;
        let earlier = (record.credentials.iter())
            .filter(|known| known.created <= granted && known.ldap_id().is_none());
        let names = Vec::from_iter(earlier.map(|known| format!("{:?}", known.name)));
        (!names.is_empty()).then(|| {
            format!(
                "{address} has passwords from before its role, which the role {lesser} may have \
                 set ({}): replace them, or run `mailrook account lockout {address}`",
                names.join(", ")
            )
        })
    }
}

impl RequestHandler {
    /// Reports each administrator with such passwords.
    pub(crate) async fn examine_administrators(&self) -> Result<Vec<Finding>, AdminError> {
        let administrators = self.list_administrators().await?.administrators;
        let findings = administrators.into_iter().filter_map(|info| {
            let found = format!("{}.", info.password_warning?);
            Some(Finding::new(Severity::Advice, "access", &info.address, found))
        });
        Ok(findings.collect())
    }
}
