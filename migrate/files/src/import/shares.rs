//! ACL of a folder that receives imported mail (RFC 4314).
//!
//! A folder that has never held a message gets the source's ACL, before its first message, so that
//! a rerun completes an interrupted ACL. A folder that has held mail or has other shares keeps its
//! rights.

use mailrook_admin_api::{AdminRequest, MailboxShare, ShareGrantee};
use mailrook_migrate_formats::{AclEntry, Problem};
use mailrook_migrate_mailbox::{Folder, Grantee, MailError};
use mailrook_types::{Address, MailboxName, Rights, Uid};

use super::{Import, dry_run};

type Acl = Vec<(Grantee, Rights)>;

/// Shares of an existing folder.
#[derive(Default)]
struct FolderShares {
    /// Entries for users and `anyone`.
    acl: Acl,
    /// Entries for groups, which no source has.
    groups: Acl,
}

impl Import<'_> {
    /// Applies the source's ACL, or warns of what is left out. Returns the grantees that can read
    /// the folder but not its source. `folder` is `None` in a dry run, if it does not exist.
    pub(super) async fn import_acl(
        &mut self,
        name: &MailboxName,
        folder: Option<&Folder>,
        entries: &[AclEntry],
    ) -> Result<Vec<String>, MailError> {
        let owner = &self.arguments.address.to_lowercase();
        let mut source = Acl::new();
        for entry in entries {
            match parse_acl_entry(entry, owner) {
                Ok((Grantee::User(user), _)) if user == *owner => {}
                Ok((_, Rights::NONE)) => {}
                Ok(entry) => source.push(entry),
                Err(why) => self.warn_unshared(name, &entry.grantee, &why),
            }
        }
        let shares = match folder {
            Some(folder) => self.read_shares(folder).await?,
            None => FolderShares::default(),
        };
        let added_readers = shares.readers_beyond(&source, owner);
        let is_unused = folder.is_none_or(|folder| folder.uid_next == Uid::MIN);
        let skipped = if source.is_empty() || !is_unused || !shares.is_subset(&source) {
            let why = "an existing folder keeps its rights; use `mailrook share add --mailbox`";
            let missing = source.into_iter().filter(|entry| !shares.grants(entry));
            missing.map(|entry| (entry.0, why.to_owned())).collect()
        } else if let Some(folder) = folder.filter(|_| !self.arguments.dry_run) {
            self.mail.set_acl(folder, source).await?
        } else {
            dry_run::unknown_grantees(&self.client, source).await?
        };
        for (grantee, why) in skipped {
            self.warn_unshared(name, &grantee.to_string(), &why);
        }
        Ok(added_readers)
    }

    fn warn_unshared(&mut self, name: &MailboxName, grantee: &str, why: &str) {
        let reason = format!("not shared with {grantee}: {why}");
        self.report.warn(Problem::new(name, reason));
    }

    /// Reads a folder's shares, and warns of those of the whole account.
    async fn read_shares(&mut self, folder: &Folder) -> Result<FolderShares, MailError> {
        let owner = &self.arguments.address;
        let call = AdminRequest::mailbox_shares(owner.clone(), Some(folder.name.to_string()));
        let (own, whole): (Vec<MailboxShare>, Vec<_>) = (self.client.send(call).await?)
            .into_iter()
            .partition(|share| share.mailbox == folder.name.as_str());
        for MailboxShare { with, .. } in whole {
            let reason = format!("the whole account is shared with {with}, imported mail included");
            self.report.warn(Problem::new(owner, reason));
        }
        let mut shares = FolderShares::default();
        if own.is_empty() {
            return Ok(shares);
        }
        // The listing does not tell groups from users, and this ACL omits the groups.
        let users = self.mail.acl(folder).await?;
        for share in own {
            let rights = Rights::parse(&share.rights).unwrap_or(Rights::ALL);
            let ShareGrantee::User(address) = share.with else {
                shares.acl.push((Grantee::Anyone, rights));
                continue;
            };
            let entry = (Grantee::User(address.to_lowercase()), rights);
            match users.contains(&(Grantee::User(address), rights)) {
                true => shares.acl.push(entry),
                false => shares.groups.push(entry),
            }
        }
        Ok(shares)
    }
}

impl FolderShares {
    fn is_subset(&self, source: &Acl) -> bool {
        self.groups.is_empty() && self.acl.iter().all(|entry| source.contains(entry))
    }

    fn grants(&self, (grantee, rights): &(Grantee, Rights)) -> bool {
        (self.acl.iter()).any(|entry| entry.0 == *grantee && entry.1.contains(*rights))
    }

    fn readers_beyond(&self, source: &Acl, owner: &Address) -> Vec<String> {
        let reads_source = |grantee: &Grantee| {
            let is_colleague =
                matches!(grantee, Grantee::User(user) if user.domain == owner.domain);
            source.iter().any(|(known, rights)| {
                rights.exposes_mail()
                    && (known == grantee || *known == Grantee::Anyone && is_colleague)
            })
        };
        let unknown = self.acl.iter().filter(|entry| !reads_source(&entry.0));
        (unknown.chain(&self.groups))
            .filter(|entry| entry.1.exposes_mail())
            .map(|entry| entry.0.to_string())
            .collect()
    }
}

/// Parses an ACL entry. A login name without a domain is taken to be in the owner's domain.
fn parse_acl_entry(entry: &AclEntry, owner: &Address) -> Result<(Grantee, Rights), String> {
    let user = |text: &str| {
        Address::parse(text)
            .map(|address| Grantee::User(address.to_lowercase()))
            .map_err(|error| error.to_string())
    };
    let grantee = match entry.grantee.as_str() {
        "anyone" => Grantee::Anyone,
        address if address.contains('@') => user(address)?,
        name => user(&format!("{name}@{}", owner.domain))?,
    };
    Ok((
        grantee,
        Rights::parse(&entry.rights).map_err(|error| error.to_string())?,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folder_is_compared_with_the_acl_of_its_source() {
        let owner = Address::parse("ann@a.test").unwrap();
        let acl = |text: &str| -> Acl {
            let entries = text.split_whitespace().map(|entry| {
                let (grantee, rights) = entry.split_once('=').unwrap();
                let (grantee, rights) = (grantee.to_owned(), rights.to_owned());
                parse_acl_entry(&AclEntry { grantee, rights }, &owner).unwrap()
            });
            entries.collect()
        };
        for (users, groups, source, readers, is_subset) in [
            ("bob=lr", "", "Bob=lr cy=lr", "", true),
            ("bob=lr", "", "", "bob@a.test", false),
            ("bob=a", "", "bob=l", "bob@a.test", false),
            ("anyone=lp", "", "", "", false),
            ("anyone=lr", "", "bob=lr", "anyone", false),
            ("bob=lr cy@b.test=lr", "", "anyone=lr", "cy@b.test", false),
            ("", "staff=lr", "anyone=lr staff=lr", "staff@a.test", false),
        ] {
            let shares = FolderShares {
                acl: acl(users),
                groups: acl(groups),
            };
            let source = acl(source);
            assert_eq!(shares.readers_beyond(&source, &owner).join(" "), readers);
            assert_eq!(shares.is_subset(&source), is_subset, "{source:?}");
        }
    }
}
