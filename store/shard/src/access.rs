//! Entries of the access control lists of mailboxes (RFC 4314).

use mailrook_types::{AccountId, Rights};
use serde::{Deserialize, Serialize};

/// User or group of users that can be granted rights.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum AclGrantee {
    /// One user.
    Account(AccountId),
    /// All users of the owner's domain. The caller determines who belongs to the domain.
    Anyone,
    /// Members of a group. The directory maps the number to an alias, and the caller determines who
    /// is a member. Needs feature level 13, as that mapping does.
    Group(u64),
}

/// Rights that an access control list grants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclEntry {
    /// Grantee of the rights.
    pub grantee: AclGrantee,
    /// The rights; at least one.
    pub rights: Rights,
}

/// Union of the rights that a list grants to any of `subjects`.
pub fn effective_rights(entries: &[AclEntry], subjects: &[AclGrantee]) -> Rights {
    let own = entries.iter().filter(|entry| subjects.contains(&entry.grantee));
    own.fold(Rights::NONE, |rights, entry| rights | entry.rights)
}
