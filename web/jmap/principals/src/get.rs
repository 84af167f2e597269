//! `Principal/get` and `Principal/changes` (RFC 9670 §2.1 and §2.2).

use futures::{StreamExt, TryStreamExt, stream};
use mailrook_jmap::{
    Arguments, CallContext, ChangesArguments, ChangesResponse, GetArguments, GetResponse, Id,
    Invocation, MethodError, MethodErrorType,
};
use mailrook_sharing::delegation::AccountShares;
use mailrook_store_api::{StoreError, meta::PolicySubject, shard::AclGrantee};
use mailrook_types::AccountId;
use serde_json::{Map, Value, json};

use crate::{
    ANYONE_PRINCIPAL_ID, PrincipalMethods, find_account, principal::Principal, read_error,
    view::View,
};

/// Maximum concurrent directory lookups of one call. They are local on a node with a read lease.
const LOOKUPS_MAX: usize = 32;

impl PrincipalMethods {
    pub(crate) async fn get(
        &self,
        mut arguments: Arguments,
        context: &CallContext,
    ) -> Result<Invocation, MethodError> {
        let get = GetArguments::take(&mut arguments, &context.limits)?;
        arguments.finish()?;
        let mut view = self.view(context, &get.account_id).await?;
        let ids = match &get.ids {
            Some(ids) => ids.clone(),
            None => all_ids(&view, context.limits.max_objects_in_get)?,
        };
        let unlisted = self.find_unlisted(&view, &ids).await;
        for principal in unlisted.map_err(read_error)? {
            view.include(principal);
        }
        let (mut list, mut not_found) = (Vec::new(), Vec::new());
        for id in ids {
            match object(&view, &id, context) {
                Some(mut object) => {
                    object.retain(|property, _| get.wants(property));
                    list.push(object);
                }
                None => not_found.push(id),
            }
        }
        let response =
            GetResponse { account_id: get.account_id, state: view.state, list, not_found };
        Ok(Invocation::reply("Principal/get", &response))
    }

    /// Confirms that nothing has changed. The directory keeps no history to list changes.
    pub(crate) async fn changes(
        &self,
        mut arguments: Arguments,
        context: &CallContext,
    ) -> Result<Invocation, MethodError> {
        let changes = ChangesArguments::take(&mut arguments)?;
        arguments.finish()?;
        let view = self.view(context, &changes.account_id).await?;
        if changes.since_state != view.state {
            return Err(MethodErrorType::CannotCalculateChanges.into());
        }
        let response = ChangesResponse {
            account_id: changes.account_id,
            old_state: changes.since_state,
            new_state: view.state,
            has_more_changes: false,
            created: Vec::new(),
            updated: Vec::new(),
            destroyed: Vec::new(),
        };
        Ok(Invocation::reply("Principal/changes", &response))
    }

    /// Looks up the principals that the user cannot list. Also returns all groups that the user
    /// shares with.
    async fn find_unlisted(&self, view: &View, ids: &[Id]) -> Result<Vec<Principal>, StoreError> {
        let missing = ids.iter().filter(|id| view.find(id).is_none());
        let missing: Vec<Id> = missing.cloned().collect();
        if missing.is_empty() {
            return Ok(Vec::new());
        }
        let shares = AccountShares::read(&*self.directory, view.user).await?;
        let lookups = stream::iter(missing).map(|id| self.find_individual(view.user, &shares, id));
        let found: Vec<_> = lookups.buffered(LOOKUPS_MAX).try_collect().await?;
        let with_account = shares.whole.iter().filter_map(|(with, _)| match with {
            PolicySubject::Alias(group) => Some(group),
            _ => None,
        });
        let groups = with_account.chain(shares.groups.values());
        let individuals = found.into_iter().flatten();
        Ok(individuals.chain(groups.map(Principal::group)).collect())
    }

    /// Finds an account by its principal id. A disabled one is found only if the user shares with
    /// it, so that the user can see and revoke that share.
    async fn find_individual(
        &self,
        user: AccountId,
        shares: &AccountShares,
        id: Id,
    ) -> Result<Option<Principal>, StoreError> {
        let Some(record) = find_account(&*self.directory, &id).await? else {
            return Ok(None);
        };
        let subject = PolicySubject::Account(record.id);
        if !record.enabled && shares.whole.iter().all(|(with, _)| *with != subject) {
            let grantee = vec![AclGrantee::Account(record.id)];
            let shared = self.mailstore.shared_mailboxes(user, grantee).await?;
            if shared.is_none_or(|mailboxes| mailboxes.is_empty()) {
                return Ok(None);
            }
        }
        Ok(Some(Principal::individual(record.id, &record.address)))
    }
}

fn all_ids(view: &View, count_max: usize) -> Result<Vec<Id>, MethodError> {
    let all = view.parts().into_iter().flatten().take(count_max + 1);
    let ids: Vec<Id> = all.map(|principal| principal.id.clone()).collect();
    if ids.len() > count_max {
        let text = "the principal count exceeds \"maxObjectsInGet\": use Principal/query";
        return Err(MethodError::new(MethodErrorType::RequestTooLarge, text));
    }
    Ok(ids)
}

/// Builds the object with all properties (RFC 9670 §2).
fn object(view: &View, id: &Id, context: &CallContext) -> Option<Map<String, Value>> {
    let (kind, name, email, account) = match view.find(id) {
        Some(one) => (one.kind(), one.name(), Some(&one.email), one.account),
        None if id.as_str() == ANYONE_PRINCIPAL_ID => ("group", view.domain.as_str(), None, None),
        None => return None,
    };
    let accounts = account.and_then(|account| {
        let id = account.to_string();
        let object = context.session_accounts.get(&id)?;
        Some(json!({id: object}))
    });
    let properties = [
        ("id", json!(id)),
        ("type", json!(kind)),
        ("name", json!(name)),
        ("description", Value::Null),
        ("email", json!(email)),
        ("timeZone", Value::Null),
        ("capabilities", json!({})),
        ("accounts", json!(accounts)),
    ];
    let properties = properties.map(|(name, value)| (name.to_owned(), value));
    Some(Map::from_iter(properties))
}
