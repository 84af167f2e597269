//! Grants to accounts and groups: sending from another address, and access to a whole account.

use std::fmt;

use mailrook_types::Address;
use serde::{Deserialize, Serialize};

use crate::{Target, operation::operations};

operations! {
    command: "delegation" => Delegation;

    /// Request about grants. A grantee or member is an account, or an alias that serves as a group.
    pub enum DelegationRequest {
        /// Lets the grantee send from the address of an account or alias.
        SendAsAdd { grantee: Address, address: Address } => {
            operation: write "send-as-add" in Sharing;
            call: send_as_add -> DelegationReply;
            reply: Delegation { delegation_reply } => *delegation_reply;
            permission: Manage;
            targets: [Target::Subject(address), Target::Grantee(grantee)];
            subject: Some(format!("{grantee} as {address}"));
            log_name: "send-as-add";
        }

        /// Revokes a grant that `send-as-add` made.
        SendAsRemove { grantee: Address, address: Address } => {
            operation: write "send-as-remove" in Sharing;
            call: send_as_remove -> DelegationReply;
            reply: Delegation { delegation_reply } => *delegation_reply;
            permission: Manage;
            targets: [Target::Subject(address), Target::Grantee(grantee)];
            subject: Some(format!("{grantee} as {address}"));
            log_name: "send-as-remove";
        }

        /// Lists the grants to send from another address: all, or those in which a given address is the
        /// grantee or the sender address.
        SendAsList { address: Option<Address> } => {
            operation: read "send-as-list" in Sharing;
            call: send_as_list -> DelegationReply;
            reply: Delegation { delegation_reply } => *delegation_reply;
            permission: Lookup;
            targets: address.iter().map(Target::Subject);
            subject: address.as_ref().map(Address::to_string);
            log_name: "send-as-list";
        }

        /// Gives the grantee access to all present and future mailboxes of an account.
        Share {
            owner: Address,
            grantee: Address,
            #[serde(default)]
            read_only: bool,
        } => {
            operation: write "share" in Sharing;
            call: share -> DelegationReply;
            reply: Delegation { delegation_reply } => *delegation_reply;
            permission: Manage;
            targets: [Target::Subject(owner), Target::Grantee(grantee)];
            subject: {
                let access = if *read_only { "read" } else { "full" };
                Some(format!("{owner} with {grantee}: {access}"))
            };
            log_name: "account-share";
        }

        /// Revokes the access that `share` granted.
        Unshare { owner: Address, grantee: Address } => {
            operation: write "unshare" in Sharing;
            call: unshare -> DelegationReply;
            reply: Delegation { delegation_reply } => *delegation_reply;
            permission: Manage;
            targets: [Target::Subject(owner), Target::Grantee(grantee)];
            subject: Some(format!("{owner} with {grantee}"));
            log_name: "account-unshare";
        }

        /// Lists the shares of whole accounts: all, or those in which a given address is the owner or
        /// the grantee.
        Shares { address: Option<Address> } => {
            operation: read "shares" in Sharing;
            call: shares -> DelegationReply;
            reply: Delegation { delegation_reply } => *delegation_reply;
            permission: Lookup;
            targets: address.iter().map(Target::Subject);
            subject: address.as_ref().map(Address::to_string);
            log_name: "account-shares";
        }

        /// Creates a team account without a login unless the account exists, gives the members full
        /// access to it, and lets them send from its address.
        TeamAdd {
            address: Address,
            members: Vec<Address>,
        } => {
            operation: write "team-add" in Sharing;
            call: team_add -> DelegationReply;
            reply: Delegation { delegation_reply } => *delegation_reply;
            permission: Manage;
            targets: Target::Subject(address).and(members.iter().map(Target::Grantee));
            subject: {
                let members: Vec<String> = members.iter().map(Address::to_string).collect();
                Some(format!("{address}: {}", members.join(", ")))
            };
            log_name: "team-add";
        }

        /// Revokes the given members' access to a team account and their permission to send as it.
        TeamRemove {
            address: Address,
            members: Vec<Address>,
        } => {
            operation: write "team-remove" in Sharing;
            call: team_remove -> DelegationReply;
            reply: Delegation { delegation_reply } => *delegation_reply;
            permission: Manage;
            targets: Target::Subject(address).and(members.iter().map(Target::Grantee));
            subject: {
                let members: Vec<String> = members.iter().map(Address::to_string).collect();
                Some(format!("{address}: {}", members.join(", ")))
            };
            log_name: "team-remove";
        }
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
        let Grant { address, grantee, .. } = self;
        let group = if self.is_group { "the group " } else { "" };
        let permission = match self.permission {
            GrantPermission::SendAs => "may send as",
            GrantPermission::Read => "may read all mailboxes of",
            GrantPermission::Full => "has full access to all mailboxes of",
        };
        write!(f, "{group}{grantee} {permission} {address}")
    }
}
