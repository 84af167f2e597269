//! ACL of a folder that receives imported mail (RFC 4314).
//!
//! A new folder is created together with the source's ACL. An existing folder keeps its rights,
//! except for an unused default folder: every account has those from the start.

use std::collections::BTreeMap;

use mailrook_admin_api::{AdminRequest, MailboxShare};
use mailrook_migrate_formats::{AclEntry, ExportedAccounts, Problem};
use mailrook_migrate_mailbox::{AccountMail, Folder, FolderShares, Grantee, MailError};
use mailrook_types::{Address, MailboxName, Rights, Uid};

use super::Import;
use crate::report::Share;

type Acl = Vec<(Grantee, Rights)>;

/// Meaning of the grantees in a Mailrook export. Other sources have only names.
pub(super) struct Grantees {
    /// Address that the exported account had.
    owner: Option<Address>,
    /// Current address of each account, if the export was made at this site; `None` if it is gone.
    addresses: BTreeMap<Address, Option<Address>>,
}

impl Grantees {
    pub(super) async fn load(
        mail: &AccountMail,
        accounts: &ExportedAccounts,
    ) -> Result<Grantees, MailError> {
        let addresses = match accounts.identities.is_empty() {
            true => BTreeMap::new(),
            false => mail.locate(accounts.identities.clone()).await?,
        };
        let owner = accounts.owner.clone();
        Ok(Grantees { owner, addresses })
    }

    /// Returns the entry for the same people in a folder of `owner`, or the reason if there is none.
    fn current(&self, entry: &AclEntry, owner: &Address) -> Result<(Grantee, Rights), String> {
        let (grantee, rights) = parse_acl_entry(entry, owner)?;
        match (&grantee, &self.owner) {
            (Grantee::Anyone, Some(past)) if past.domain != owner.domain => {
                Err(format!("it meant the users of {}", past.domain))
            }
            (Grantee::Anyone, _) => Ok((grantee, rights)),
            (Grantee::User(user), _) => match self.addresses.get(user) {
                Some(Some(current)) => Ok((Grantee::User(current.clone()), rights)),
                Some(None) => Err("that account was removed after the export".to_owned()),
                None => Ok((grantee, rights)),
            },
        }
    }
}

impl Import<'_> {
    /// Translates the source's ACL, and warns of what is left out.
    pub(super) fn source_acl(&mut self, name: &MailboxName, entries: &[AclEntry]) -> Acl {
        let owner = &self.arguments.address.to_lowercase();
        let mut source = Acl::new();
        for entry in entries {
            match self.grantees.current(entry, owner) {
                Ok((Grantee::User(user), _)) if user == *owner => {}
                Ok((_, Rights::NONE)) => {}
                Ok(entry) => source.push(entry),
                Err(why) => self.warn_unshared(name, &entry.grantee, &why),
            }
        }
        source
    }

    /// Creates a missing folder that has shares. Returns true if it did.
    pub(super) async fn create_shared(
        &self,
        name: &MailboxName,
        source: &Acl,
    ) -> Result<bool, MailError> {
        if source.is_empty() || self.existing(name).is_some() {
            return Ok(false);
        }
        self.writer().recreate_folder(name, source.clone()).await
    }

    /// Applies the source's ACL where that is allowed, and reports each entry. Returns the grantees
    /// that can read the folder but not its source. `folder` is `None` in a dry run, if it does not
    /// exist; `written` is that of [`Import::writer`]. `is_new` is the result of [`Import::create_shared`].
    pub(super) async fn import_acl(
        &mut self,
        name: &MailboxName,
        folder: Option<&Folder>,
        written: &Folder,
        source: Acl,
        is_new: bool,
    ) -> Result<Vec<String>, MailError> {
        let shares = match folder {
            Some(folder) => self.read_shares(folder, is_new).await?,
            None => FolderShares::default(),
        };
        let added_readers = shares.readers_beyond(&source, &self.arguments.address);
        let is_default = |folder: &Folder| name.is_inbox() || folder.special_use.is_some();
        let takes_acl = self.existing(name).is_none_or(is_default)
            && folder.is_none_or(|folder| folder.uid_next == Uid::MIN)
            && shares.is_subset(&source);
        let skipped: Vec<(Grantee, String)> = if source.is_empty() || !takes_acl {
            let why = "an existing folder keeps its rights; use `mailrook share add --mailbox`";
            let missing = source.iter().filter(|entry| !shares.grants(entry));
            missing.map(|entry| (entry.0.clone(), why.to_owned())).collect()
        } else {
            self.writer().set_acl(written, source.clone()).await?
        };
        // Shares that are in place are listed too: an interrupted run may have printed nothing.
        for (grantee, rights) in source {
            let with = grantee.to_string();
            match skipped.iter().find(|entry| entry.0 == grantee) {
                Some((_, why)) => self.warn_unshared(name, &with, why),
                None => self.report.shares.push(Share {
                    folder: name.clone(),
                    with,
                    rights: rights.to_string(),
                }),
            }
        }
        Ok(added_readers)
    }

    /// Finds a folder that the account had before the import.
    fn existing(&self, name: &MailboxName) -> Option<&Folder> {
        (self.before.folders.iter()).find(|folder| folder.name == *name)
    }

    fn warn_unshared(&mut self, name: &MailboxName, grantee: &str, why: &str) {
        let reason = format!("not shared with {grantee}: {why}");
        self.report.warn(Problem::new(name, reason));
    }

    /// Reads the shares that a folder already had, and warns of those of the whole account.
    async fn read_shares(
        &mut self,
        folder: &Folder,
        is_new: bool,
    ) -> Result<FolderShares, MailError> {
        let owner = &self.arguments.address;
        let call = AdminRequest::mailbox_shares(owner.clone(), Some(folder.name.to_string()));
        let (own, whole): (Vec<MailboxShare>, Vec<_>) = (self.client.send(call).await?)
            .into_iter()
            .partition(|share| share.mailbox == folder.name.as_str());
        for MailboxShare { with, .. } in whole {
            let reason = format!("the whole account is shared with {with}, imported mail included");
            self.report.warn(Problem::new(owner, reason));
        }
        match is_new || own.is_empty() {
            true => Ok(FolderShares::default()),
            false => self.mail.shares(folder).await,
        }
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
    Ok((grantee, Rights::parse(&entry.rights).map_err(|error| error.to_string())?))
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
            let shares = FolderShares { acl: acl(users), groups: acl(groups) };
            let source = acl(source);
            assert_eq!(shares.readers_beyond(&source, &owner).join(" "), readers);
            assert_eq!(shares.is_subset(&source), is_subset, "{source:?}");
        }
    }
}
