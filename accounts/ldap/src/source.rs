//! The interface to a source of users, and the entries that it returns.

use futures::future::BoxFuture;
use mailrook_types::Address;

/// Source of users and groups. [`LdapClient`](crate::LdapClient) implements it.
pub trait UserSource: Send + Sync + 'static {
    /// Reads all users and groups. A truncated or interrupted search is an error, never a shorter
    /// list.
    fn snapshot(&self) -> BoxFuture<'_, Result<Snapshot, SourceError>>;

    /// Returns the disabled or expired entries among `ids`, even if they do not match `user_filter`.
    /// `url` is the server of the [`Snapshot`] that lacks them.
    fn find_disabled<'a>(
        &'a self,
        url: &'a str,
        ids: &'a [EntryId],
    ) -> BoxFuture<'a, Result<Vec<EntryId>, SourceError>>;

    /// Searches for the user with this ID, and binds as that entry. An empty password is refused
    /// without a request.
    fn authenticate<'a>(
        &'a self,
        id: &'a EntryId,
        password: &'a str,
    ) -> BoxFuture<'a, Result<BindVerdict, SourceError>>;

    /// Diagnoses a login: looks up the name or address step by step, and binds if a password is
    /// given.
    fn explain<'a>(
        &'a self,
        login: &'a str,
        password: Option<&'a str>,
    ) -> BoxFuture<'a, Explanation>;
}

/// Stable ID of an entry, which survives renames: printable ASCII without spaces. A GUID is in
/// its usual text form, in lower case.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EntryId(pub String);

/// All users and groups, as one server listed them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Snapshot {
    /// URL of the server.
    pub server: String,
    /// Users, including disabled ones.
    pub users: Vec<User>,
    /// Groups, including those without an address.
    pub groups: Vec<Group>,
    /// Entries that `contact_filter` selects. A user may be listed here too.
    pub contacts: Vec<Contact>,
    /// Entries and values that could not be used.
    pub problems: Vec<EntryProblem>,
    /// True if the server cannot evaluate `disabled_filter`, so that disabled users may be listed as enabled.
    pub may_miss_disabled: bool,
    /// True if `disabled_filter` is set and matches no user.
    pub is_disabled_filter_unmatched: bool,
}

/// User entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// Stable ID of the LDAP entry, which survives renames.
    pub id: EntryId,
    /// Distinguished name.
    pub dn: String,
    /// Login names in lower case, such as `uid`, `sAMAccountName` and `userPrincipalName`.
    pub logins: Vec<String>,
    /// Primary address; `None` if the entry has no valid one.
    pub address: Option<Address>,
    /// Secondary addresses.
    pub aliases: Vec<Address>,
    /// Display name.
    pub name: Option<String>,
    /// Storage quota, in which 0 means unlimited; `None` if the entry sets none.
    pub quota_bytes: Option<u64>,
    /// True if the source has disabled the user, or the account has expired.
    pub disabled: bool,
}

/// Group entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// Stable ID of the LDAP entry, which survives renames.
    pub id: EntryId,
    /// Distinguished name.
    pub dn: String,
    /// Common name.
    pub name: String,
    /// Primary address, if the group has one.
    pub address: Option<Address>,
    /// Secondary addresses.
    pub aliases: Vec<Address>,
    /// Direct members among the snapshot's entries. Groups may form cycles. A built-in group that
    /// the snapshot does not list is replaced by its members.
    pub members: Vec<EntryId>,
    /// DNs or login names of the direct members that are not in the snapshot.
    pub missing_members: Vec<String>,
    /// Senders who may write to the group; `None` if the entry does not restrict them.
    pub senders: Option<Senders>,
}

/// Restriction on the senders of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Senders {
    /// All senders who have logged in.
    Authenticated,
    /// These users and contacts, and the members of these groups. The list is empty if the entry
    /// names only senders that are not in the snapshot.
    Listed(Vec<EntryId>),
}

/// Entry that receives mail at another site.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contact {
    /// Stable ID of the LDAP entry.
    pub id: EntryId,
    /// Distinguished name.
    pub dn: String,
    /// Address to which its mail is sent.
    pub address: Address,
}

/// LDAP entry or attribute value that was skipped because it is unusable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntryProblem {
    /// Distinguished name of the entry.
    pub dn: String,
    /// Description of the problem and of the expected value.
    pub text: String,
}

/// Result of verifying a password against the user source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BindVerdict {
    /// The bind succeeded.
    Accepted,
    /// The password is wrong.
    WrongPassword,
    /// The user may not log in. Holds the reason: disabled, locked, expired, or no longer listed.
    Refused(&'static str),
    /// The bind was sent and timed out. The server may have counted a wrong password.
    TimedOut,
}

impl BindVerdict {
    /// Refusal of a user for whom `user_filter` and `id_attribute` find no entry.
    pub const NOT_LISTED: BindVerdict = BindVerdict::Refused("the user is no longer listed");
}

/// Temporary failure: no server gave a complete answer. The text has no secrets.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SourceError(pub String);

/// Result of [`UserSource::explain`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Explanation {
    /// Steps in the order taken.
    pub steps: Vec<ExplanationStep>,
    /// The user, if exactly one LDAP entry matched the login name or address.
    pub user: Option<User>,
    /// True if that user also matches `contact_filter`.
    pub is_contact: bool,
}

/// Step of an [`Explanation`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExplanationStep {
    /// Action, such as "connect to ldaps://dc1.example.org".
    pub action: String,
    /// Result, or the cause of the failure with its remedy.
    pub outcome: Result<String, String>,
}
