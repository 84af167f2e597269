//! The rule of privilege: a role may change an address only if control of it reaches nothing beyond
//! the role's scope.
//!
//! Control of an address gives its own privileges (`privileges`), the mail that is routed to it
//! (`privileged_mail`), and the accounts that it is a delegate of, with all that they reach. Mail and
//! single mailboxes that another domain hands over do not count, or that domain could make any account
//! unmanageable. `docs/reference/roles.md` lists these exceptions.

use std::{collections::HashSet, fmt};

use mailrook_shared_state::policies;
use mailrook_sharing::{ShareAudience, SharingOwners, delegation::address_of};
use mailrook_store_api::{
    meta::{PolicyKind, PolicySelection, PolicySubject},
    shard::AclGrantee,
};
use mailrook_types::{AccountId, Address};
use tokio::sync::OnceCell;

use super::{
    ScopedHandler,
    groups::Memberships,
    privileged_mail::PrivilegedMail,
    privileges::{Holders, Privilege},
};
use crate::{request_handler::AdminError, restore::is_staged};

/// Maximum number of addresses that are followed through delegation.
const DELEGATORS_MAX: usize = 1000;

/// Something beyond the caller's scope that control of an address gives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reach {
    Holds(Privilege),
    Subaddress(Privilege),
    Mail(Privilege),
    Delegate(Privilege),
    SharedMailbox(Privilege),
    ForeignDelegate,
    /// The mail of a restore in progress.
    Restore,
    /// Unknown, because the directory ignores some of the address's groups.
    TooManyGroups,
    /// Unknown, because the search has hit a limit.
    TooFar,
    /// Unknown, because the store did not answer.
    Unreadable,
}

/// Facts that are read at most once per request.
#[derive(Default)]
pub(super) struct ReachCache {
    pub(super) holders: OnceCell<Holders>,
    pub(super) mail: OnceCell<PrivilegedMail>,
    pub(super) memberships: OnceCell<Memberships>,
}

impl Reach {
    /// Returns the denial of a change to `subject`.
    pub(super) fn denial(self, subject: impl fmt::Display) -> AdminError {
        AdminError::Forbidden(format!("{subject} {self}, so only the site role can manage it"))
    }

    /// Returns the reach of a delegate of the address that has this one.
    fn delegated(self) -> Reach {
        match self {
            Reach::Holds(of) | Reach::Subaddress(of) => Reach::Delegate(of),
            other => other,
        }
    }
}

impl fmt::Display for Reach {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Reach::Holds(of) => write!(f, "is {of}"),
            Reach::Subaddress(of) => write!(f, "is a subaddress that would get the mail of {of}"),
            Reach::Mail(of) => write!(f, "has access to the mail of {of}"),
            Reach::Delegate(of) => write!(f, "is a delegate of {of}"),
            Reach::SharedMailbox(of) => write!(f, "has access to a mailbox with the mail of {of}"),
            Reach::ForeignDelegate => f.write_str("is a delegate in another domain"),
            Reach::Restore => f.write_str("is reserved for restores"),
            Reach::TooManyGroups => f.write_str("is a target of too many aliases"),
            Reach::TooFar => f.write_str("may have access that is too indirect to check"),
            Reach::Unreadable => f.write_str("may have access that cannot be checked at present"),
        }
    }
}

impl ScopedHandler<'_> {
    /// Finds something beyond the caller's scope that control of an address would give. The address
    /// need not exist.
    pub(super) async fn protection(&self, address: &Address) -> Result<Option<Reach>, AdminError> {
        Box::pin(self.reach(self.folded(address).await?)).await
    }

    /// Returns the reason why the caller may not even stop an account. This reads only the directory,
    /// so an intruder can be stopped while another account's shard is unavailable.
    pub(super) async fn protection_from_stop(
        &self,
        address: &Address,
    ) -> Result<Option<Reach>, AdminError> {
        let address = self.folded(address).await?;
        if is_staged(&address) {
            return Ok(Some(Reach::Restore));
        }
        let privilege = self.privilege_of(&address).await?;
        Ok(privilege.filter(|of| of.is_essential()).map(Reach::Holds))
    }

    async fn reach(&self, start: Address) -> Result<Option<Reach>, AdminError> {
        let mut seen = HashSet::from([start.clone()]);
        let mut pending = vec![start.clone()];
        while let Some(address) = pending.pop() {
            let record = self.handler.directory.account_by_address(&address).await?;
            let account = record.map(|record| record.id);
            match self.direct_reach(&address, account).await? {
                Some(reach) if address == start => return Ok(Some(reach)),
                Some(reach) => return Ok(Some(reach.delegated())),
                None => {}
            }
            for owner in self.delegators(address, account).await? {
                if !self.scope.contains(&owner.domain) {
                    return Ok(Some(Reach::ForeignDelegate));
                }
                if seen.insert(owner.clone()) {
                    pending.push(owner);
                }
            }
            if seen.len() > DELEGATORS_MAX {
                return Ok(Some(Reach::TooFar));
            }
        }
        Ok(None)
    }

    /// Finds the reach of a folded address without that of its delegators.
    async fn direct_reach(
        &self,
        address: &Address,
        account: Option<AccountId>,
    ) -> Result<Option<Reach>, AdminError> {
        if is_staged(address) {
            return Ok(Some(Reach::Restore));
        }
        if let Some(privilege) = self.privilege_of(address).await? {
            return Ok(Some(Reach::Holds(privilege)));
        }
        let mail = self.privileged_mail().await?;
        if let Some(privilege) = mail.addresses.get(address) {
            return Ok(Some(Reach::Mail(*privilege)));
        }
        let delimiters = self.handler.directory.recipient_delimiters().await?;
        for user in delimiters.users(address) {
            let held = self.privilege_of(&user).await?;
            if let Some(privilege) = held.or(mail.addresses.get(&user).copied()) {
                return Ok(Some(Reach::Subaddress(privilege)));
            }
        }
        if mail.is_incomplete {
            return Ok(Some(Reach::TooFar));
        }
        if self.has_too_many_groups(address).await? {
            return Ok(Some(Reach::TooManyGroups));
        }
        Ok(match account {
            Some(id) => self.shared_with(id, mail).await?.map(Reach::SharedMailbox),
            None => mail.gained_in(&address.domain, None).map(Reach::Mail),
        })
    }

    /// Lists the folded addresses that an account or group may send as, or has a share of.
    async fn delegators(
        &self,
        address: Address,
        account: Option<AccountId>,
    ) -> Result<Vec<Address>, AdminError> {
        let directory = &*self.handler.directory;
        // An unused address may already be a member of a group.
        let subject = account.map_or(PolicySubject::Alias(address), PolicySubject::Account);
        let mut owners = Vec::new();
        for kind in [PolicyKind::ACCOUNT_SHARE, PolicyKind::SEND_AS] {
            let selection = PolicySelection::GrantedTo(kind, subject.clone());
            for record in policies::records(directory, selection).await? {
                let owner = address_of(directory, &record.key.owner).await?;
                owners.extend(owner.map(|owner| owner.to_lowercase()));
            }
        }
        Ok(owners)
    }

    /// Finds a single mailbox that is shared with the user by an account with privileged mail.
    async fn shared_with(
        &self,
        user: AccountId,
        mail: &PrivilegedMail,
    ) -> Result<Option<Privilege>, AdminError> {
        let handler = self.handler;
        let audience = ShareAudience::Account(user);
        let index = SharingOwners::read(&*handler.tables, &audience).await?;
        for owner in Vec::from_iter(index.owners()) {
            let Some(record) = handler.directory.account_by_id(owner).await? else {
                continue;
            };
            let Some(privilege) = mail.addresses.get(&record.address.to_lowercase()) else {
                continue;
            };
            // The index also lists owners who have ended their shares.
            let grantees = vec![AclGrantee::Account(user)];
            let shared = handler.mailstore.shared_mailboxes(owner, grantees).await?;
            if shared.is_some_and(|mailboxes| !mailboxes.is_empty()) {
                return Ok(Some(*privilege));
            }
        }
        Ok(None)
    }
}
