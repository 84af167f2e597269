//! Policy records: rules, grants, limits and similar settings for the site, a domain, an account or
//! an alias.
//!
//! Values are opaque to this crate, except those that it needs to enforce a domain's limits or to
//! find the site domain. The directory maintains referential integrity: a record is deleted together
//! with its owner or its target, and is updated when either is renamed.

use mailrook_types::{AccountId, Address, Domain, Timestamp};
use serde::{Deserialize, Serialize};

/// Maximum length of a record's name: two addresses and a label.
pub const POLICY_NAME_BYTES_MAX: usize = 1024;
/// Maximum length of a record's value.
pub const POLICY_BYTES_MAX: usize = 64 << 10;
/// Maximum number of changes in one command.
pub const POLICY_CHANGES_MAX: usize = 1000;
/// Maximum number of records of one kind. Front ends keep all records of a kind in memory.
pub const POLICIES_MAX: u64 = 200_000;

/// Prefix of the settings that hold the version of each kind.
const SETTING_POLICY_VERSION_PREFIX: &str = "policy-version-";

/// Type of a policy record. The numbers are stored, so they are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PolicyKind(pub u8);

impl PolicyKind {
    /// Access rule for mail.
    pub const RULE: PolicyKind = PolicyKind(1);
    /// Restriction on the senders who may send mail to an alias.
    pub const ALIAS_SENDERS: PolicyKind = PolicyKind(2);
    /// Relay host for a sender's outbound mail.
    pub const SENDER_RELAY: PolicyKind = PolicyKind(3);
    /// Permission to send from another address.
    pub const SEND_AS: PolicyKind = PolicyKind(4);
    /// Access to all mailboxes of another account.
    pub const ACCOUNT_SHARE: PolicyKind = PolicyKind(5);
    /// Default quota of accounts.
    pub const DEFAULT_QUOTA: PolicyKind = PolicyKind(6);
    /// Ages at which mail is expunged, and at which kept mail ends.
    pub const AUTOEXPUNGE: PolicyKind = PolicyKind(7);
    /// Limits on outbound mail.
    pub const SENDING_LIMITS: PolicyKind = PolicyKind(8);
    /// Hold on an account's outbound mail.
    pub const SENDING_HOLD: PolicyKind = PolicyKind(9);
    /// Recipient of journal copies.
    pub const JOURNAL: PolicyKind = PolicyKind(10);
    /// Schedule and state of a DKIM key rotation.
    pub const DKIM_ROTATION: PolicyKind = PolicyKind(11);
    /// Account whose mail is searched for DMARC and TLS reports.
    pub const REPORT_MAILBOX: PolicyKind = PolicyKind(12);
    /// Retention of trace events.
    pub const TRACE_SETTINGS: PolicyKind = PolicyKind(13);
    /// Link of an account or an alias to the LDAP entry that it is synced from.
    pub const LDAP_LINK: PolicyKind = PolicyKind(14);
    /// Administrative role of an account.
    pub const ADMIN_ROLE: PolicyKind = PolicyKind(15);
    /// Token for the admin API, as a digest with its role.
    pub const ADMIN_TOKEN: PolicyKind = PolicyKind(16);
    /// Display name of an account.
    pub const DISPLAY_NAME: PolicyKind = PolicyKind(17);
    /// Origin of the disabled state of an account, and its effect on forwarding.
    pub const DISABLEMENT: PolicyKind = PolicyKind(18);
    /// Limits on a domain's accounts and storage.
    pub const DOMAIN_LIMITS: PolicyKind = PolicyKind(19);
    /// Suspension of a domain's logins and outbound mail.
    pub const DOMAIN_SUSPENSION: PolicyKind = PolicyKind(20);
    /// Binding of an account to a subject of a single sign-on provider.
    pub const SSO_SUBJECT: PolicyKind = PolicyKind(21);
    /// Master users and other privileged addresses in the configuration file of a node.
    pub const MASTER: PolicyKind = PolicyKind(22);
    /// Domain that receives the mail for root and for the site's postmaster.
    pub const SITE_POSTMASTER: PolicyKind = PolicyKind(23);
    /// IMAP namespaces, and the owner of the public folders.
    pub const NAMESPACES: PolicyKind = PolicyKind(24);
    /// Mark of a `postmaster` alias that the directory has created, and that any choice replaces.
    pub const DEFAULT_ALIAS: PolicyKind = PolicyKind(30);
    /// Restriction on the senders of an LDAP group, from a group that is nested in it.
    pub const NESTED_SENDERS: PolicyKind = PolicyKind(31);
    /// Mailbox names that mean shared mailboxes in the owner's Sieve scripts.
    pub const SCRIPT_NAMES: PolicyKind = PolicyKind(40);
    /// Last owner of an address that was given up.
    pub const FORMER_OWNER: PolicyKind = PolicyKind(35);
    /// Address from which an account was renamed.
    pub const FORMER_ADDRESS: PolicyKind = PolicyKind(36);
    /// Rights of the lesser roles that have set a password of an account. Since feature level 16.
    pub const PASSWORD_SETTERS: PolicyKind = PolicyKind(41);
    /// Legal hold on an account or a domain. Since feature level 16.
    pub const LEGAL_HOLD: PolicyKind = PolicyKind(42);

    /// Name of the setting that changes whenever a record of this kind does. It is unset before
    /// the first record.
    pub fn version_setting(self) -> String {
        format!("{SETTING_POLICY_VERSION_PREFIX}{}", self.0)
    }
}

/// Object of the directory that a policy record refers to.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum PolicySubject {
    /// The whole cluster.
    Site,
    /// A local domain.
    Domain(Domain),
    /// An account.
    Account(AccountId),
    /// An alias. Stored records spell the address as the alias does.
    Alias(Address),
}

/// Identity of a policy record.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PolicyKey {
    /// Type of the record.
    pub kind: PolicyKind,
    /// Subject that the record applies to.
    pub owner: PolicySubject,
    /// Second subject that the record depends on, such as the other party of a grant.
    pub target: Option<PolicySubject>,
    /// Distinguishes records whose keys are otherwise equal; may be empty.
    pub name: String,
}

impl PolicyKey {
    /// Key without a target or a name, for kinds with one record per owner.
    pub fn of(kind: PolicyKind, owner: PolicySubject) -> PolicyKey {
        PolicyKey { kind, owner, target: None, name: String::new() }
    }

    /// Owner and target.
    pub fn subjects(&self) -> impl Iterator<Item = &PolicySubject> {
        [&self.owner].into_iter().chain(&self.target)
    }
}

/// Stored policy record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyRecord {
    /// Identity of the record.
    pub key: PolicyKey,
    /// Value, in a format that the kind defines.
    pub value: Vec<u8>,
    /// Increases with every change of the record; never 0.
    pub version: u64,
    /// Log time of the last change of the value.
    pub modified: Timestamp,
}

/// Change of one policy record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyChange {
    /// Identity of the record.
    pub key: PolicyKey,
    /// Version that the record must have, 0 if it must not exist, or `None` for any.
    pub version_before: Option<u64>,
    /// New value; `None` deletes the record.
    pub value: Option<Vec<u8>>,
}

/// Set of policy records to list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PolicySelection {
    /// The record with this key.
    Key(PolicyKey),
    /// All records of a kind.
    Kind(PolicyKind),
    /// Records of a kind with this owner.
    Owned(PolicyKind, PolicySubject),
    /// Records of any kind whose owner or target is this subject.
    Referring(PolicySubject),
    /// Records of a kind whose target is this account or alias, or an alias that expands to it.
    GrantedTo(PolicyKind, PolicySubject),
}
