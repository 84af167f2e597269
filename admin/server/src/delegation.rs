//! Handlers for send-as grants, shares of whole accounts, and team mailboxes.

use std::collections::{HashMap, HashSet};

use futures::{FutureExt, StreamExt, stream};
use mailrook_admin_api::{AdminReply, DelegationReply, DelegationRequest, Grant, GrantPermission};
use mailrook_shared_state::policies::{self as policies, Stored};
use mailrook_sharing::{
    SHARING_OWNERS_MAX,
    delegation::{SendAs, Share, address_of, grant_key, has_grant_room, record_acl_group},
};
use mailrook_store_api::{
    DirectoryCalls,
    meta::{
        AccountRecord, MetaCommand, NewAccount, POLICY_CHANGES_MAX, PolicyChange, PolicyKey,
        PolicyKind, PolicyRecord, PolicySelection, PolicySubject, SENDERS_MAX, meta_list,
    },
    shard::AclGrantee,
};
use mailrook_types::{AccountId, Address, Rights, RightsUpdate};

use super::{
    operator::Operator,
    request_handler::{AdminError, AdminResult, RequestHandler},
};

/// Maximum grants per listing, about a megabyte.
const LISTED_MAX: usize = 10_000;

/// Maximum members per request: each has two records, and all are written at once.
const MEMBERS_MAX: usize = POLICY_CHANGES_MAX / 2;

/// Number of accounts whose addresses are looked up in parallel.
const LOOKUPS_AT_ONCE: usize = 64;

/// Rights of a read-only share. They exclude `s`, because all users share the `\Seen` flag.
const READ_ONLY: Rights = Rights::LOOKUP.union(Rights::READ);

const SEND_AS: PolicyKind = PolicyKind::SEND_AS;
const SHARE: PolicyKind = PolicyKind::ACCOUNT_SHARE;

type DelegationResult = Result<DelegationReply, AdminError>;

/// Account or alias that a request names as owner or grantee.
#[derive(Clone, Debug)]
pub(super) struct Party {
    pub(super) subject: PolicySubject,
    /// Address as the directory spells it.
    pub(super) address: Address,
}

impl RequestHandler {
    pub(super) async fn handle_delegation(
        &self,
        by: Operator<'_>,
        request: DelegationRequest,
    ) -> AdminResult {
        let reply = match request {
            DelegationRequest::SendAsAdd { grantee, address } => {
                let owner = self.party(&address).await?;
                let grantees = self.grantees(&owner.address, &[grantee]).await?;
                self.add_grants(&owner, &grantees, None, true).await?
            }
            DelegationRequest::SendAsRemove { grantee, address } => {
                self.revoke_grants(&address, &[grantee], &[SEND_AS]).await?
            }
            DelegationRequest::SendAsList { address } => self.list_grants(SEND_AS, address).await?,
            DelegationRequest::Share { owner, grantee, read_only } => {
                let rights = if read_only { READ_ONLY } else { Rights::ALL };
                self.share_whole(&owner, &grantee, rights).await?
            }
            DelegationRequest::Unshare { owner, grantee } => {
                self.revoke_grants(&owner, &[grantee], &[SHARE]).await?
            }
            DelegationRequest::Shares { address } => self.list_grants(SHARE, address).await?,
            DelegationRequest::TeamAdd { address, members } => {
                let reply = self.add_team(by, &address, &members).await?;
                self.follow_team_grants(&reply.added).await;
                reply
            }
            DelegationRequest::TeamRemove { address, members } => {
                let kinds = [SHARE, SEND_AS];
                let reply = self.revoke_grants(&address, &members, &kinds).await?;
                self.follow_team_grants(&reply.removed).await;
                reply
            }
        };
        let delegation_reply = Box::new(reply);
        Ok(AdminReply::Delegation { delegation_reply })
    }

    /// Gives an account or group `rights`, except `a`, to all present and future mailboxes of
    /// `owner`. Returns false if it already had exactly these rights.
    pub(super) async fn share_account(
        &self,
        owner: &Address,
        with: &Address,
        rights: Rights,
    ) -> Result<bool, AdminError> {
        let reply = self.share_whole(owner, with, rights).await?;
        Ok(!reply.added.is_empty())
    }

    /// Returns the entry that stands for a group in the ACLs of `owner`, assigning one if needed.
    pub(super) async fn acl_group(
        &self,
        owner: AccountId,
        group: &Party,
    ) -> Result<AclGrantee, AdminError> {
        Ok(record_acl_group(&*self.directory, owner, &group.address).await??)
    }

    /// Finds the account or alias with this address.
    pub(super) async fn party(&self, address: &Address) -> Result<Party, AdminError> {
        let address = &self.directory.canonical_address(address).await?;
        if let Some(record) = self.directory.account_by_address(address).await? {
            return Ok(Party {
                subject: PolicySubject::Account(record.id),
                address: record.address,
            });
        }
        let wanted = address.to_lowercase();
        let mut aliases = self.directory.list(meta_list::aliases(Some(address.domain.clone())));
        while let Some(alias) = aliases.next_record().await? {
            if alias.address.to_lowercase() == wanted {
                return Ok(Party {
                    subject: PolicySubject::Alias(alias.address.clone()),
                    address: alias.address,
                });
            }
        }
        let text = format!("there is no account or alias {address}");
        Err(AdminError::Refused(text))
    }

    /// Finds the distinct grantees of a request about `owner`.
    async fn grantees(&self, owner: &Address, named: &[Address]) -> Result<Vec<Party>, AdminError> {
        if !(1..=MEMBERS_MAX).contains(&named.len()) {
            return Err(AdminError::Invalid(format!(
                "specify 1 to {MEMBERS_MAX} members; for more, put them into an alias"
            )));
        }
        let mut grantees: Vec<Party> = Vec::new();
        for address in named {
            let party = self.party(address).await?;
            // The members of an alias may be allowed to send as that alias.
            if matches!(party.subject, PolicySubject::Account(_))
                && party.address.to_lowercase() == owner.to_lowercase()
            {
                return Err(AdminError::Refused(format!(
                    "{address} always has access to its own address and mailboxes"
                )));
            }
            if grantees.iter().all(|known| known.subject != party.subject) {
                grantees.push(party);
            }
        }
        Ok(grantees)
    }

    /// Finds an account whose mailboxes can be shared.
    async fn shareable(&self, address: &Address) -> Result<Party, AdminError> {
        let address = &self.directory.canonical_address(address).await?;
        let record = self.known_account(address).await?;
        if let Some(home) = record.home.external() {
            return Err(AdminError::Refused(format!(
                "the mail of {address} is at the back end {}: share it there, or migrate it first",
                home.backend
            )));
        }
        Ok(Party { subject: PolicySubject::Account(record.id), address: record.address })
    }

    async fn share_whole(
        &self,
        owner: &Address,
        with: &Address,
        rights: Rights,
    ) -> DelegationResult {
        let owner = self.shareable(owner).await?;
        let grantees = self.grantees(&owner.address, std::slice::from_ref(with));
        let grantees = grantees.await?;
        self.add_grants(&owner, &grantees, Some(rights), false).await
    }

    async fn add_team(
        &self,
        by: Operator<'_>,
        address: &Address,
        members: &[Address],
    ) -> DelegationResult {
        let address = &self.directory.canonical_address(address).await?;
        // A mistyped member must not leave an account behind.
        let members = self.grantees(address, members).await?;
        let present = self.directory.account_by_address(address).await?;
        if present.as_ref().is_some_and(|record| record.enabled) {
            return Err(AdminError::Refused(format!(
                "{address} is an account that can log in. To make it a team mailbox, first run \
                 `mailrook account disable {address}`; to keep its login, use `mailrook share \
                 add` and `mailrook account send-as add`"
            )));
        }
        if present.is_none() && self.party(address).await.is_ok() {
            return Err(AdminError::Refused(format!(
                "{address} is an alias. To replace it with a team mailbox, first run `mailrook \
                 alias remove {address}`"
            )));
        }
        if present.is_none() {
            self.change(MetaCommand::AddAccount(NewAccount {
                address: address.clone(),
                credential: None,
                quota_storage_bytes: None,
                quota_messages: None,
            }))
            .await?;
            // Without this, a token from the OAuth issuer could still log in.
            self.disable_account(by, address).await?;
        }
        let team = self.shareable(address).await?;
        let granted = self.add_grants(&team, &members, Some(Rights::ALL), true).await?;
        Ok(DelegationReply { account_created: present.is_none(), ..granted })
    }

    /// Updates the subscriptions of the members who have gained or lost these grants of one team.
    async fn follow_team_grants(&self, changed: &[Grant]) {
        let shares = changed.iter().filter(|grant| grant.permission != GrantPermission::SendAs);
        let members = Vec::from_iter(shares.map(|grant| &grant.grantee));
        if let Some(grant) = changed.first() {
            self.update_team_subscriptions(&grant.address, &members).await;
        }
    }

    /// True if an account is disabled and has no password, and others may both open it and send as it.
    pub(crate) async fn is_team_mailbox(&self, record: &AccountRecord) -> Result<bool, AdminError> {
        if record.enabled || !record.credentials.is_empty() {
            return Ok(false);
        }
        for kind in [PolicyKind::ACCOUNT_SHARE, PolicyKind::SEND_AS] {
            let grants = PolicySelection::Owned(kind, PolicySubject::Account(record.id));
            if policies::records(&*self.directory, grants).await?.is_empty() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Atomically grants access to the mailboxes of `owner`, send-as permission, or both.
    async fn add_grants(
        &self,
        owner: &Party,
        grantees: &[Party],
        rights: Option<Rights>,
        may_send: bool,
    ) -> DelegationResult {
        // With `a`, members could add themselves to an ACL, and keep access after a revocation.
        let rights = rights.map(|all| all.with_update(RightsUpdate::Remove, Rights::ADMINISTER));
        let (mut changes, mut grants) = (Vec::new(), Vec::new());
        for grantee in grantees {
            let key = |kind| grant_key(kind, &owner.subject, &grantee.subject);
            let share = rights.map(|rights| {
                let change = policies::put(key(SHARE), &Share::Account(rights));
                (change, share_permission(rights))
            });
            let send_as = may_send.then(|| {
                let change = policies::put(key(SEND_AS), &SendAs {});
                (change, GrantPermission::SendAs)
            });
            for (change, permission) in share.into_iter().chain(send_as) {
                self.require_grant_room(&change.key, grantee).await?;
                changes.push(change);
                grants.push(Grant {
                    address: owner.address.clone(),
                    grantee: grantee.address.clone(),
                    is_group: matches!(grantee.subject, PolicySubject::Alias(_)),
                    permission,
                });
            }
        }
        let kinds = [rights.map(|_| SHARE), may_send.then_some(SEND_AS)];
        let kinds: Vec<PolicyKind> = kinds.into_iter().flatten().collect();
        let added = self.apply_grants(changes, grants).await?;
        let held = self.held_grants(owner, grantees, &kinds).await?;
        let mut grants = self.describe_grants(held).await?;
        grants.retain(|grant| !added.contains(grant));
        Ok(DelegationReply { added, grants, ..DelegationReply::default() })
    }

    async fn revoke_grants(
        &self,
        owner: &Address,
        grantees: &[Address],
        kinds: &[PolicyKind],
    ) -> DelegationResult {
        let owner = self.party(owner).await?;
        let grantees = self.grantees(&owner.address, grantees).await?;
        let mut revoked = Vec::new();
        for grantee in &grantees {
            let held = self.held_grants(&owner, std::slice::from_ref(grantee), kinds);
            let (direct, inherited): (Vec<_>, Vec<_>) = (held.await?.into_iter())
                .partition(|(key, _)| key.target.as_ref() == Some(&grantee.subject));
            if direct.is_empty() {
                let inherited = self.describe_grants(inherited).await?;
                return Err(no_such_grant(&owner, grantee, inherited.first()));
            }
            revoked.extend(direct);
        }
        let changes = Vec::from_iter(revoked.iter().map(|(key, _)| policies::delete(key.clone())));
        let revoked = self.apply_grants(changes, revoked).await?;
        let removed = self.describe_grants(revoked).await?;
        let left = self.held_grants(&owner, &grantees, kinds).await?;
        Ok(DelegationReply {
            removed,
            grants: self.describe_grants(left).await?,
            ..DelegationReply::default()
        })
    }

    /// Applies the changes, and returns the grants of the changes that had an effect.
    async fn apply_grants<T>(
        &self,
        changes: Vec<PolicyChange>,
        grants: Vec<T>,
    ) -> Result<Vec<T>, AdminError> {
        let changed = policies::change(&*self.directory, changes).await??;
        let effective = grants.into_iter().zip(changed).filter(|(_, new)| *new);
        Ok(effective.map(|(grant, _)| grant).collect())
    }

    async fn list_grants(&self, kind: PolicyKind, address: Option<Address>) -> DelegationResult {
        let selections = match &address {
            None => vec![PolicySelection::Kind(kind)],
            Some(address) => {
                let subject = self.party(address).await?.subject;
                let granted = PolicySelection::GrantedTo(kind, subject.clone());
                vec![granted, PolicySelection::Owned(kind, subject)]
            }
        };
        let found = self.read_grants(selections).await?;
        if found.len() > LISTED_MAX {
            let text = format!("there are more than {LISTED_MAX} grants: specify a user's address");
            return Err(AdminError::Refused(text));
        }
        let mut grants = self.describe_grants(found).await?;
        grants.sort_by_cached_key(|grant| (grant.address.to_string(), grant.grantee.to_string()));
        Ok(DelegationReply { grants, ..DelegationReply::default() })
    }

    /// Reads the grants of `owner` that apply to the grantees, directly or through a group.
    async fn held_grants(
        &self,
        owner: &Party,
        grantees: &[Party],
        kinds: &[PolicyKind],
    ) -> Result<Vec<(PolicyKey, GrantPermission)>, AdminError> {
        let mut selections = Vec::new();
        for grantee in grantees {
            let of_kind = |kind| PolicySelection::GrantedTo(kind, grantee.subject.clone());
            selections.extend(kinds.iter().copied().map(of_kind));
        }
        let mut held = self.read_grants(selections).await?;
        held.retain(|(key, _)| key.owner == owner.subject);
        Ok(held)
    }

    /// Reads the selected grants, without duplicates.
    async fn read_grants(
        &self,
        selections: Vec<PolicySelection>,
    ) -> Result<Vec<(PolicyKey, GrantPermission)>, AdminError> {
        let (mut grants, mut seen) = (Vec::new(), HashSet::new());
        for selection in selections {
            for record in policies::records(&*self.directory, selection).await? {
                let key = record.key.clone();
                if seen.insert(key.clone()) {
                    grants.extend(permission(record)?.map(|permission| (key, permission)));
                }
            }
        }
        Ok(grants)
    }

    /// Describes grants with their accounts' current addresses. Skips grants whose account has been
    /// removed in the meantime.
    async fn describe_grants(
        &self,
        grants: Vec<(PolicyKey, GrantPermission)>,
    ) -> Result<Vec<Grant>, AdminError> {
        let (mut seen, mut lookups) = (HashSet::new(), Vec::new());
        for subject in grants.iter().flat_map(|(key, _)| key.subjects()) {
            if seen.insert(subject) {
                let address = address_of(&*self.directory, subject);
                lookups.push(async move { (subject, address.await) }.boxed());
            }
        }
        let mut addresses = HashMap::new();
        let mut lookups = stream::iter(lookups).buffered(LOOKUPS_AT_ONCE);
        while let Some((subject, address)) = lookups.next().await {
            addresses.extend(address?.map(|address| (subject, address)));
        }
        let describe = |(key, permission): &(PolicyKey, GrantPermission)| {
            let grantee = key.target.as_ref()?;
            Some(Grant {
                address: addresses.get(&key.owner)?.clone(),
                grantee: addresses.get(grantee)?.clone(),
                is_group: matches!(grantee, PolicySubject::Alias(_)),
                permission: *permission,
            })
        };
        Ok(grants.iter().filter_map(describe).collect())
    }

    /// Refuses a grant from an additional owner if the grantee is at the limit for this kind of
    /// grant.
    async fn require_grant_room(&self, new: &PolicyKey, grantee: &Party) -> Result<(), AdminError> {
        let (limit, what) = match new.kind == SEND_AS {
            true => (SENDERS_MAX, "addresses to send from"),
            false => (SHARING_OWNERS_MAX, "shared accounts"),
        };
        if has_grant_room(&*self.directory, new.kind, &new.owner, &grantee.subject, limit).await? {
            return Ok(());
        }
        Err(AdminError::Refused(format!(
            "{} has already been granted {limit} {what}, which is the limit",
            grantee.address
        )))
    }
}

/// Permission that a record grants; `None` for a group's number in ACLs, which grants nothing.
fn permission(record: PolicyRecord) -> Result<Option<GrantPermission>, AdminError> {
    if record.key.kind == SEND_AS {
        return Ok(Some(GrantPermission::SendAs));
    }
    Ok(match Stored::<Share>::try_from(record)?.value {
        Share::Account(rights) => Some(share_permission(rights)),
        Share::AclGroup(_) => None,
    })
}

fn share_permission(rights: Rights) -> GrantPermission {
    match READ_ONLY.contains(rights) {
        true => GrantPermission::Read,
        false => GrantPermission::Full,
    }
}

fn no_such_grant(owner: &Party, grantee: &Party, inherited: Option<&Grant>) -> AdminError {
    let (owner, grantee) = (&owner.address, &grantee.address);
    AdminError::Refused(match inherited {
        None => format!("nothing changed: {grantee} has no such grant for {owner}"),
        Some(grant) => format!(
            "nothing changed: {grantee} has no such grant of its own, but {grant}; remove the \
             member from that alias, or revoke the group's grant"
        ),
    })
}
