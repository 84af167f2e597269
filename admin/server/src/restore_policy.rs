//! Restores policy records from a backup: rules, grants, limits and the like.

use mailrook_admin_api::{PolicyState, RestoredPolicy, RestoredSubject};
use mailrook_limits::retention::apply_retention;
use mailrook_shared_state::policies;
use mailrook_store_api::meta::{
    PolicyChange, PolicyKey, PolicyKind, PolicySelection, PolicySubject,
};

use super::request_handler::{AdminError, RequestHandler};

impl RequestHandler {
    /// Compares a record with the live one, and adds it if it is missing and `add` is set.
    pub(super) async fn restore_policy(
        &self,
        policy: RestoredPolicy,
        add: bool,
    ) -> Result<PolicyState, AdminError> {
        let key = PolicyKey {
            kind: PolicyKind(policy.kind),
            owner: self.restored_subject(policy.owner).await?,
            target: match policy.target {
                Some(target) => Some(self.restored_subject(target).await?),
                None => None,
            },
            name: policy.name,
        };
        let value = policy.value.reveal().as_bytes().to_vec();
        // A record that front ends cannot decode would defer mail.
        if let Err(error) = serde_json::from_slice::<serde_json::Value>(&value) {
            return Err(AdminError::Invalid(format!("invalid policy: {error}")));
        }
        // A role or token may have been revoked since the backup.
        let add = add && !matches!(key.kind, PolicyKind::ADMIN_ROLE | PolicyKind::ADMIN_TOKEN);
        let selection = PolicySelection::Key(key.clone());
        match policies::records(&*self.directory, selection).await?.pop() {
            Some(live) if live.value == value => return Ok(PolicyState::Unchanged),
            Some(_) => return Ok(PolicyState::Changed),
            None if !add => return Ok(PolicyState::Missing),
            None => {}
        }
        let (kind, owner) = (key.kind, key.owner.clone());
        let change = PolicyChange { key, version_before: Some(0), value: Some(value) };
        policies::change(&*self.directory, vec![change]).await??;
        if kind == PolicyKind::LEGAL_HOLD {
            Box::pin(self.enforce_legal_hold(&owner)).await?;
        }
        // A domain gets its ages before its accounts, which are created with their retention.
        if let (PolicyKind::AUTOEXPUNGE, PolicySubject::Account(id)) = (kind, owner) {
            Box::pin(apply_retention(&*self.directory, &*self.mailstore, id)).await?;
        }
        Ok(PolicyState::Restored)
    }

    async fn restored_subject(
        &self,
        subject: RestoredSubject,
    ) -> Result<PolicySubject, AdminError> {
        Ok(match subject {
            RestoredSubject::Site => PolicySubject::Site,
            RestoredSubject::Domain(domain) => PolicySubject::Domain(domain),
            RestoredSubject::Alias(address) => PolicySubject::Alias(address),
            RestoredSubject::Account(address) => {
                PolicySubject::Account(self.known_account(&address).await?.id)
            }
        })
    }
}
