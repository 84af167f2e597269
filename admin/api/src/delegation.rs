//! Grants to accounts and groups: sending from another address, and access to a whole account.

use std::fmt;

use mailrook_types::Address;
use serde::{Deserialize, Serialize};

/// Request about grants. A grantee or member is an account, or an alias that serves as a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(tag = "operation", rename_all = "kebab-case", deny_unknown_fields)]
pub enum DelegationRequest {
    /// Lets the grantee send from the address of an account or alias.
    SendAsAdd { grantee: Address, address: Address },
    /// Revokes a grant that `send-as-add` made.
    SendAsRemove { grantee: Address, address: Address },
    /// Lists the grants to send from another address: all, or those in which a given address is the
    /// grantee or the sender address.
    SendAsList { address: Option<Address> },
    /// Gives the grantee access to all present and future mailboxes of an account.
    Share {
        owner: Address,
        grantee: Address,
        #[serde(default)]
        read_only: bool,
    },
    /// Revokes the access that `share` granted.
    Unshare { owner: Address, grantee: Address },
    /// Lists the shares of whole accounts: all, or those in which a given address is the owner or
    /// the grantee.
    Shares { address: Option<Address> },
    /// Creates a team account without a login unless the account exists, gives the members full
    /// access to it, and lets them send from its address.
    TeamAdd {
        address: Address,
        members: Vec<Address>,
    },
    /// Revokes the given members' access to a team account and their permission to send as it.
    TeamRemove {
        address: Address,
        members: Vec<Address>,
    },
}

impl DelegationRequest {
    /// Command name for the log.
    pub fn name(&self) -> &'static str {
        match self {
            DelegationRequest::SendAsAdd { .. } => "send-as-add",
            DelegationRequest::SendAsRemove { .. } => "send-as-remove",
            DelegationRequest::SendAsList { .. } => "send-as-list",
            DelegationRequest::Share { .. } => "account-share",
            DelegationRequest::Unshare { .. } => "account-unshare",
            DelegationRequest::Shares { .. } => "account-shares",
            DelegationRequest::TeamAdd { .. } => "team-add",
            DelegationRequest::TeamRemove { .. } => "team-remove",
        }
    }

    /// Owner, grantee and permission of the grant, for the log. It names every member of a team.
    pub fn subject(&self) -> Option<String> {
        match self {
            DelegationRequest::SendAsAdd { grantee, address }
            | DelegationRequest::SendAsRemove { grantee, address } => {
                Some(format!("{grantee} as {address}"))
            }
            DelegationRequest::SendAsList { address } | DelegationRequest::Shares { address } => {
                address.as_ref().map(Address::to_string)
            }
            DelegationRequest::Share {
                owner,
                grantee,
                read_only,
            } => {
                let access = if *read_only { "read" } else { "full" };
                Some(format!("{owner} with {grantee}: {access}"))
            }
            DelegationRequest::Unshare { owner, grantee } => {
                Some(format!("{owner} with {grantee}"))
            }
            DelegationRequest::TeamAdd { address, members }
            | DelegationRequest::TeamRemove { address, members } => {
                let members: Vec<String> = members.iter().map(Address::to_string).collect();
                Some(format!("{address}: {}", members.join(", ")))
            }
        }
    }

    /// True if the request changes something.
    pub fn is_audited(&self) -> bool {
        !matches!(
            self,
            DelegationRequest::SendAsList { .. } | DelegationRequest::Shares { .. }
        )
    }
}

/// Reply to a [`DelegationRequest`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DelegationReply {
    /// True if the request created the team's account.
    pub account_created: bool,
    /// Grants that are new, or whose permission has changed.
    pub added: Vec<Grant>,
    /// Grants that were revoked.
    pub removed: Vec<Grant>,
    /// Grants that a list request returns. After a change, the remaining grants of the same kind
    /// that apply to the grantees, directly or through a group.
    pub grants: Vec<Grant>,
}

/// A permission that has been granted to an account or group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Grant {
    /// Shared account, or address to send from.
    pub address: Address,
    /// Holder of the permission.
    pub grantee: Address,
    /// True if the grantee is an alias, whose members hold the permission.
    pub is_group: bool,
    pub permission: GrantPermission,
}

/// Permission that a [`Grant`] gives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum GrantPermission {
    /// Permission to send from the address.
    SendAs,
    /// Permission to read all mailboxes, but not to change any flag.
    Read,
    /// Permission to do everything that the owner can do with mailboxes, except share them.
    Full,
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Grant {
            address, grantee, ..
        } = self;
        let group = if self.is_group { "the group " } else { "" };
        let permission = match self.permission {
            GrantPermission::SendAs => "may send as",
            GrantPermission::Read => "may read all mailboxes of",
            GrantPermission::Full => "has full access to all mailboxes of",
        };
        write!(f, "{group}{grantee} {permission} {address}")
    }
}
