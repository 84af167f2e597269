//! Comparison of a folder's shares with the ACL of the folder that its mail comes from.

use mailrook_types::{Address, Rights};
use serde::{Deserialize, Serialize};

use crate::Grantee;

/// Shares of an existing folder. Addresses are lowercase.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct FolderShares {
    /// Entries for users and `anyone`.
    pub acl: Vec<(Grantee, Rights)>,
    /// Entries for groups, which other servers and file formats lack.
    pub groups: Vec<(Grantee, Rights)>,
}

impl FolderShares {
    /// True if `source` has every entry.
    pub fn is_subset(&self, source: &[(Grantee, Rights)]) -> bool {
        self.groups.is_empty() && self.acl.iter().all(|entry| source.contains(entry))
    }

    /// True if the grantee's own entry has these rights.
    pub fn grants(&self, (grantee, rights): &(Grantee, Rights)) -> bool {
        (self.acl.iter()).any(|entry| entry.0 == *grantee && entry.1.contains(*rights))
    }

    /// Names the grantees that can read this folder of `owner`, but not one with the ACL `source`.
    pub fn readers_beyond(&self, source: &[(Grantee, Rights)], owner: &Address) -> Vec<String> {
        let covers = |known: &Grantee, grantee: &Grantee| match (known, grantee) {
            (Grantee::User(known), Grantee::User(user)) => known.to_lowercase() == *user,
            (Grantee::Anyone, Grantee::User(user)) => user.domain == owner.domain,
            (_, Grantee::Anyone) => known == grantee,
        };
        let reads_source = |grantee: &Grantee| {
            (source.iter()).any(|(known, rights)| rights.exposes_mail() && covers(known, grantee))
        };
        let unknown = self.acl.iter().filter(|entry| !reads_source(&entry.0));
        (unknown.chain(&self.groups))
            .filter(|entry| entry.1.exposes_mail())
            .map(|entry| entry.0.to_string())
            .collect()
    }
}
