//! The property `shareWith` (RFC 9670, draft-ietf-jmap-mail-sharing): a mailbox's ACL.
//!
//! The rules are those of SETACL. A user can grant rights to any other account. Rights of groups and
//! of `anyone` can only be reduced, and rights to the whole account are shown but cannot be removed.

use std::collections::{BTreeMap, HashMap};

use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use mailrook_jmap::{Id, PatchObject, SetError, SetErrorType};
use mailrook_jmap_principals::{
    ANYONE_PRINCIPAL_ID, account_number, account_principal_id, find_account, group_principal_id,
    is_group_id,
};
use mailrook_sharing::{
    ShareAudience, SharingOwners,
    delegation::{AccountShares, address_of},
};
use mailrook_store_api::{
    AccountDirectory, StoreError,
    meta::PolicySubject,
    shard::{AclEntry, AclGrantee, MailboxRef, limits::ACCESS_ENTRIES_MAX},
};
use mailrook_types::{MailboxId, Rights, RightsUpdate};
use serde_json::{Map, Value};

use crate::{
    account::MailAccount,
    error::{limit_error, store_set_error},
    sharing::{RIGHTS, Sharing, rights_object},
};

/// Name of the property.
pub(super) const SHARE_WITH: &str = "shareWith";

/// Number of ACLs that are read concurrently. In a cluster, concurrent reads share one quorum round.
const IN_FLIGHT_MAX: usize = 64;

/// Rights to one mailbox, by principal id.
#[derive(Default)]
pub(super) struct ShareList(BTreeMap<String, Share>);

#[derive(Clone, Copy, Default)]
struct Share {
    /// Entry in the ACL; `None` for a group that has none.
    grantee: Option<AclGrantee>,
    /// Rights granted by the principal's entry in the mailbox's ACL.
    by_acl: Rights,
    /// Rights from a share of the whole account.
    always: Rights,
}

/// Change to one entry of an ACL.
pub(super) struct AclChange {
    pub(super) grantee: AclGrantee,
    pub(super) update: RightsUpdate,
    pub(super) rights: Rights,
}

impl MailAccount<'_> {
    /// Reads the shares of mailboxes. The caller checks that the user may administer them.
    pub(super) async fn share_lists(
        &self,
        mailboxes: &[MailboxId],
    ) -> Result<HashMap<MailboxId, ShareList>, StoreError> {
        let mut lists = HashMap::new();
        let Some(sharing) = &self.methods.sharing else {
            return Ok(lists);
        };
        let store = &*self.methods.store;
        let mut requests = Vec::with_capacity(mailboxes.len());
        for mailbox in mailboxes {
            requests.push(store.access_list(self.id, MailboxRef::Id(*mailbox)).boxed());
        }
        let acls = stream::iter(requests).buffered(IN_FLIGHT_MAX).boxed();
        let acls: Vec<Option<Vec<AclEntry>>> = acls.try_collect().await?;
        let shares = AccountShares::read(&*sharing.directory, self.id).await?;
        for (mailbox, acl) in mailboxes.iter().zip(acls) {
            let list = ShareList::new(&*sharing.directory, &shares, acl.unwrap_or_default());
            lists.insert(*mailbox, list.await?);
        }
        Ok(lists)
    }

    /// Validates patches of `shareWith`, and returns the changes to the ACL. Each user who is granted
    /// rights is added to the index of shares, which must happen before the ACL is written.
    pub(super) async fn plan_sharing(
        &self,
        list: &ShareList,
        patch: Map<String, Value>,
    ) -> Result<Vec<AclChange>, SetError> {
        let sharing = self.methods.sharing.as_ref();
        let sharing = sharing.ok_or_else(|| forbidden("mailbox sharing is not available"))?;
        let wanted = list.patched(patch)?;
        let removed = list.0.keys().filter(|id| !wanted.contains_key(*id));
        let ids: Vec<&String> = removed.chain(wanted.keys()).collect();
        let mut changes = Vec::new();
        for id in ids {
            let share = match list.0.get(id) {
                Some(share) => *share,
                None => self.new_share(sharing, id).await?,
            };
            changes.extend(share.change_to(wanted.get(id))?);
        }
        for change in &changes {
            let AclGrantee::Account(user) = change.grantee else {
                continue;
            };
            if change.update == RightsUpdate::Remove {
                continue;
            }
            let audience = ShareAudience::Account(user);
            let recorded = SharingOwners::record_owner(&*sharing.tables, &audience, self.id).await;
            if !recorded.map_err(store_set_error)? {
                let text = "too many accounts already share mailboxes with this user";
                return Err(limit_error(text));
            }
        }
        Ok(changes)
    }

    /// Looks up a principal with whom the mailbox is not shared yet.
    async fn new_share(&self, sharing: &Sharing, id: &str) -> Result<Share, SetError> {
        if id == ANYONE_PRINCIPAL_ID {
            return Ok(Share::default());
        }
        let unknown = || invalid("mailboxes can be shared only with existing users");
        let id = Id::parse(id).map_err(|_| unknown())?;
        let found = find_account(&*sharing.directory, &id).await;
        let user = found.map_err(store_set_error)?.ok_or_else(unknown)?;
        if user.id == self.id {
            return Err(invalid("the owner of a mailbox always has all rights"));
        }
        Ok(Share { grantee: Some(AclGrantee::Account(user.id)), ..Share::default() })
    }
}

impl ShareList {
    /// Joins an ACL with the shares of the whole account. Removed accounts and groups are left out.
    async fn new(
        directory: &dyn AccountDirectory,
        shares: &AccountShares,
        acl: Vec<AclEntry>,
    ) -> Result<ShareList, StoreError> {
        let mut list = ShareList::default();
        for (subject, rights) in &shares.whole {
            if let Some(id) = principal_id(directory, subject).await? {
                let share = list.0.entry(id).or_default();
                share.always = *rights;
                if let PolicySubject::Account(user) = subject {
                    share.grantee = Some(AclGrantee::Account(*user));
                }
            }
        }
        for entry in acl {
            let id = match shares.subject_of(entry.grantee) {
                Some(subject) => principal_id(directory, &subject).await?,
                None if entry.grantee == AclGrantee::Anyone => Some(ANYONE_PRINCIPAL_ID.to_owned()),
                None => None,
            };
            if let Some(id) = id {
                let share = list.0.entry(id).or_default();
                (share.grantee, share.by_acl) = (Some(entry.grantee), entry.rights);
            }
        }
        Ok(list)
    }

    /// Value of the `shareWith` property: `null` if the mailbox is not shared.
    pub(super) fn to_value(&self) -> Value {
        match self.0.is_empty() {
            true => Value::Null,
            false => self.to_object(),
        }
    }

    fn to_object(&self) -> Value {
        let entry = |(id, share): (&String, &Share)| {
            let rights = rights_object(share.by_acl | share.always);
            (id.clone(), Value::Object(rights))
        };
        Value::Object(self.0.iter().map(entry).collect())
    }

    /// Replaces the former id of a renamed user in the path of a patch. Otherwise a removal by a
    /// client with a stale list would be reported as successful, but remove nothing.
    fn current_path(&self, path: &str) -> Option<String> {
        let id = path.split('/').nth(1)?;
        let grantee = Some(AclGrantee::Account(account_number(id)?));
        let (current, _) = self.0.iter().find(|(_, share)| share.grantee == grantee)?;
        Some(path.replacen(id, current, 1))
    }

    /// True if the path of a patch names a group that has no entry. A group's id changes with its
    /// address and cannot be mapped to the new one, so a removal by the former id must not succeed.
    fn names_unlisted_group(&self, path: &str) -> bool {
        let id = path.split('/').nth(1);
        id.is_some_and(|id| is_group_id(id) && !self.0.contains_key(id))
    }

    /// Applies patches to the `shareWith` property, and returns the resulting entries.
    fn patched(&self, patch: Map<String, Value>) -> Result<Map<String, Value>, SetError> {
        if (patch.iter()).any(|(path, value)| value.is_null() && self.names_unlisted_group(path)) {
            return Err(invalid(
                "the mailbox is not shared with this group; it may have been renamed",
            ));
        }
        let mut object = Map::from_iter([(SHARE_WITH.to_owned(), self.to_object())]);
        let current =
            |(path, value): (String, Value)| (self.current_path(&path).unwrap_or(path), value);
        let patch: Map<String, Value> = patch.into_iter().map(current).collect();
        PatchObject::parse(patch)?.apply(&mut object)?;
        let mut wanted = match object.remove(SHARE_WITH) {
            None | Some(Value::Null) => Map::new(),
            Some(Value::Object(wanted)) => wanted,
            Some(_) => return Err(invalid("expected an object or null")),
        };
        wanted.retain(|_, rights| !rights.is_null());
        if wanted.len() > ACCESS_ENTRIES_MAX.max(self.0.len()) {
            let text = format!("a mailbox can be shared with at most {ACCESS_ENTRIES_MAX} users");
            return Err(limit_error(text));
        }
        Ok(wanted)
    }
}

impl Share {
    /// Returns the ACL changes needed to match a `MailboxRights` object, or to remove the entry. IMAP
    /// rights that correspond to unchanged properties are kept.
    fn change_to(self, wanted: Option<&Value>) -> Result<Vec<AclChange>, SetError> {
        let before = self.by_acl | self.always;
        let (mut added, mut removed) = (Rights::NONE, before);
        if let Some(wanted) = wanted {
            let wanted = parse_rights(wanted)?;
            removed = Rights::NONE;
            for (_, right) in RIGHTS {
                match (before.contains(right), wanted.contains(right)) {
                    (false, true) => added |= right,
                    (true, false) => removed |= right,
                    _ => {}
                }
            }
            // A mailbox must stay listed for any other right to be of use.
            if !wanted.is_empty() {
                removed = removed.with_update(RightsUpdate::Remove, Rights::LOOKUP);
            }
        }
        if removed.has_any(self.always) {
            return Err(forbidden(
                "the administrator has granted these rights to all mailboxes of this account",
            ));
        }
        if added.is_empty() && removed.is_empty() {
            return Ok(Vec::new());
        }
        let is_user = |grantee: &AclGrantee| matches!(grantee, AclGrantee::Account(_));
        let grantee = (self.grantee).filter(|grantee| added.is_empty() || is_user(grantee));
        let grantee = grantee.ok_or_else(|| {
            forbidden("only the administrator can share a mailbox with a group or with all users")
        })?;
        let change = |update, rights| AclChange { grantee, update, rights };
        // Replacing the entry could restore a right that is revoked at the same moment. The removal
        // comes first, so that a failure in between leaves too few rights rather than too many.
        let mut changes = Vec::new();
        if !removed.is_empty() {
            changes.push(change(RightsUpdate::Remove, removed));
        }
        if !added.is_empty() {
            changes.push(change(RightsUpdate::Add, added | Rights::LOOKUP));
        }
        Ok(changes)
    }
}

/// Parses a `MailboxRights` object. A missing right is false.
fn parse_rights(value: &Value) -> Result<Rights, SetError> {
    let wrong = || invalid("expected an object of mailbox rights, each true or false");
    let object = value.as_object().ok_or_else(wrong)?;
    let mut rights = Rights::NONE;
    for (name, value) in object {
        match (RIGHTS.iter().find(|(known, _)| known == name), value) {
            (Some((_, right)), Value::Bool(true)) => rights |= *right,
            (_, Value::Bool(false) | Value::Null) => {}
            _ => return Err(wrong()),
        }
    }
    let has = |name: &str| object.get(name) == Some(&Value::Bool(true));
    match has("mayRename") == has("mayDelete") {
        true => Ok(rights),
        false => {
            Err(invalid("mayRename and mayDelete map to the same IMAP right, and must be equal"))
        }
    }
}

/// Principal id of an account or group; `None` if it was removed.
async fn principal_id(
    directory: &dyn AccountDirectory,
    subject: &PolicySubject,
) -> Result<Option<String>, StoreError> {
    let address = address_of(directory, subject).await?;
    Ok(address.map(|address| match subject {
        PolicySubject::Account(user) => account_principal_id(*user, &address).into(),
        _ => group_principal_id(&address).into(),
    }))
}

/// Takes the patches of `shareWith` out of a mailbox's properties.
pub(super) fn take_share_patch(properties: &mut Map<String, Value>) -> Map<String, Value> {
    let is_share = |(path, _): &(String, Value)| path.split('/').next() == Some(SHARE_WITH);
    let (patch, others) = std::mem::take(properties).into_iter().partition(is_share);
    *properties = others;
    patch
}

fn invalid(text: &str) -> SetError {
    SetError::invalid_properties([SHARE_WITH], text)
}

fn forbidden(text: &str) -> SetError {
    SetError::new(SetErrorType::Forbidden, text)
}

#[cfg(test)]
mod tests {
    use mailrook_types::AccountId;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_concurrently_revoked_right_is_not_restored() {
        let share = Share {
            grantee: Some(AclGrantee::Account(AccountId(2))),
            by_acl: Rights::parse("lrsw").unwrap(),
            always: Rights::NONE,
        };
        for (may_set_seen, expected) in [(true, "lrsi"), (false, "lri")] {
            let wanted = json!({
                "mayReadItems": true,
                "mayAddItems": true,
                "maySetKeywords": true,
                "maySetSeen": may_set_seen,
            });
            // `w` is revoked after the entry was read.
            let mut rights = Rights::parse("lrs").unwrap();
            for change in share.change_to(Some(&wanted)).unwrap() {
                rights = rights.with_update(change.update, change.rights);
            }
            assert_eq!(rights, Rights::parse(expected).unwrap());
        }
    }
}
