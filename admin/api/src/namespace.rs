//! Requests and replies of `mailrook namespace`.

use mailrook_types::Address;
use serde::{Deserialize, Serialize};

use crate::{ScriptOwner, operation::operations};

operations! {
    command: "namespace" => Namespace;

    /// Request about the mailbox names in IMAP and Sieve.
    pub enum NamespaceRequest {
        /// Replaces the namespaces of the site, a domain or an account, from the next IMAP login.
        Set(setting: NamespaceInfo) => {
            operation: write "set" in Mailboxes;
            call: set -> NamespaceReply;
            reply: Namespace { namespace_reply } => *namespace_reply;
            subject: Some(setting.scope.to_string());
        }

        /// Removes the namespaces of the site, a domain or an account. Deletes no mailbox.
        Remove { scope: ScriptOwner } => {
            operation: write "remove" in Mailboxes;
            call: remove -> NamespaceReply;
            reply: Namespace { namespace_reply } => *namespace_reply;
            subject: Some(scope.to_string());
        }

        /// Lists the configured namespaces.
        List => {
            operation: read "list" in Mailboxes;
            call: list -> NamespaceReply;
            reply: Namespace { namespace_reply } => *namespace_reply;
        }
    }
}

/// IMAP namespaces (RFC 2342) of the site, a domain or an account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NamespaceInfo {
    pub scope: ScriptOwner,
    /// Hierarchy separator: `/` or `.`.
    pub separator: String,
    /// Prefix of personal mailboxes, such as `INBOX.`.
    #[serde(default)]
    pub personal: String,
    /// Prefix of other users' mailboxes, whose last level is `%n` (the owner's local part) or `%u`
    /// (the address). By default `Other Users/%u/`, with an explicit INBOX.
    #[serde(default)]
    pub other_users: Option<String>,
    /// True if another user's INBOX is below the owner's level; otherwise it is that level.
    #[serde(default)]
    pub explicit_inbox: bool,
    /// Prefix of the public folders.
    #[serde(default)]
    pub public: Option<String>,
    /// Account that holds the public folders; required with `public`.
    #[serde(default)]
    pub public_owner: Option<Address>,
}

/// Reply to a [`NamespaceRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NamespaceReply {
    pub changed: bool,
    /// The setting of the request's scope, or all settings.
    pub namespaces: Vec<NamespaceInfo>,
}
