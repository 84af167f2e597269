//! Comparison of a mailbox's ACL (RFC 4314) in the backup with that of the mailbox that receives
//! its mail.
//!
//! A recreated mailbox gets its shares back. For any other, a restore lists those that are missing,
//! and adds no mail if the ACL has additional readers.

use mailrook_admin_api::{
    AdminRequest, MailboxShare, PolicyState, RestoredSetting, RestoredSubject, ShareGrantee,
    restore_calls,
};
use mailrook_shared_state::policies::Stored;
use mailrook_sharing::delegation::{AccountShares, Share};
use mailrook_store_api::{
    meta::{AccountRecord, PolicyKind, PolicySelection, PolicySubject, meta_list, meta_query},
    shard::{AclEntry, AclGrantee},
};
use mailrook_types::{AccountId, Address, Rights};

use super::{
    account::AccountRestore,
    account_state::DirectoryState,
    counterparts::Counterparts,
    error::{RestoreError, damaged},
    live_account::{LiveAccount, UNFINISHED},
    policies::{PolicyReport, to_restored},
    recreated::Object,
};

/// Shares of a backed-up account, with grantees by their current addresses.
pub struct PastShares<'a> {
    restore: &'a AccountRestore<'a>,

    counterparts: Counterparts<'a>,
    grants: AccountShares,
    /// ID of the owner in the backup.
    owner: AccountId,
    /// Key of the owner as an [`Object`].
    object: String,
    /// Current address of the account that receives the mail.
    destination: Address,
    /// True if `anyone` means the same domain at the destination.
    is_same_domain: bool,
    /// The owner, and the grantees of the whole account.
    account_readers: Vec<ShareGrantee>,
}

impl<'a> PastShares<'a> {
    /// Reads the shares of an account whose mail goes to `destination`.
    pub fn load(
        restore: &'a AccountRestore<'a>,
        record: &AccountRecord,
        destination: &Address,
    ) -> Result<PastShares<'a>, RestoreError> {
        let counterparts = Counterparts::load(restore)?;
        let mut shares = PastShares {
            restore,
            is_same_domain: counterparts.names.domain(&record.address.domain) == destination.domain,
            counterparts,
            grants: past_grants(restore.directory, record.id)?,
            owner: record.id,
            object: Object::Account(record).key(),
            destination: destination.clone(),
            account_readers: Vec::new(),
        };
        let whole = shares.grants.whole.iter().map(|(subject, _)| subject);
        for subject in whole.chain([&PolicySubject::Account(record.id)]) {
            let reader = shares.locate(subject)?;
            shares.account_readers.extend(reader);
        }
        Ok(shares)
    }

    /// Returns the grantees of `live` that could not read a mailbox with the `past` ACL.
    pub fn added_readers(
        &self,
        past: &[AclEntry],
        live: &[MailboxShare],
    ) -> Result<Vec<String>, RestoreError> {
        let mut readers = self.account_readers.clone();
        for entry in past.iter().filter(|entry| entry.rights.exposes_mail()) {
            if !live.is_empty() && !self.is_replaced_group(entry.grantee)? {
                readers.extend(self.grantee(entry.grantee)?);
            }
        }
        let was_public = readers.contains(&ShareGrantee::Anyone);
        // A group may have members in other domains.
        let is_colleague = |grantee: &ShareGrantee| {
            matches!(grantee, ShareGrantee::User(user)
                if user.domain == self.destination.domain
                    && self.restore.live.account(user).is_some())
        };
        let could_read = |with| readers.contains(with) || was_public && is_colleague(with);
        let added = (live.iter()).filter(|of| rights(of).exposes_mail() && !could_read(&of.with));
        Ok(added.map(|share| share.with.to_string()).collect())
    }

    /// Returns a note for each entry of the `past` ACL that `mailbox` lacks.
    pub(super) fn missing(
        &self,
        mailbox: &str,
        past: &[AclEntry],
        live: &[MailboxShare],
    ) -> Result<Vec<String>, RestoreError> {
        let mut notes = Vec::new();
        for entry in past {
            let Some(grantee) = self.grantee(entry.grantee)? else {
                notes.extend(self.loss(mailbox, entry)?);
                continue;
            };
            let grants =
                |of: &MailboxShare| of.with == grantee && rights(of).contains(entry.rights);
            if !live.iter().any(grants) && grantee != ShareGrantee::User(self.destination.clone()) {
                let command = share_command(&self.destination, &grantee, entry.rights, mailbox);
                let why = match self.changed_group(entry.grantee)? {
                    Some(group) => format!(", because {group} is gone or has new members"),
                    None => String::new(),
                };
                notes.push(format!("Share not restored{why}; to grant it: {command}"));
            }
        }
        notes.dedup();
        Ok(notes)
    }

    /// Grants the `past` ACL to a recreated mailbox, except to grantees that already have an entry.
    pub(super) fn grant(
        &self,
        target: &LiveAccount<'_>,
        mailbox: &str,
        past: &[AclEntry],
        report: &mut PolicyReport,
    ) -> Result<(), RestoreError> {
        let (owner, name) =
            (&self.destination, mailbox.strip_suffix(UNFINISHED).unwrap_or(mailbox));
        let (live, _) = target.shares(mailbox)?;
        for entry in past {
            let Some(with) = self.counterpart(entry.grantee)? else {
                report.notes.extend(self.missing(name, std::slice::from_ref(entry), &live)?);
                continue;
            };
            if live.iter().all(|share| share.with != with) {
                let rights = entry.rights.to_string();
                let what = format!("share of {name} of {owner} for {with} ({rights})");
                let mailbox = mailbox.to_owned();
                // A repeated restore discards an unfinished mailbox with its shares.
                let state = if mailbox.ends_with(UNFINISHED) {
                    let call = AdminRequest::mailbox_share(owner.clone(), mailbox, with, rights);
                    target.call(call).map(|_| PolicyState::Restored)
                } else {
                    let item = format!("share for {:?} of {name}", entry.grantee);
                    let setting = RestoredSetting::Share { mailbox, with, rights };
                    let objects = vec![self.object.clone()];
                    self.restore.recreated.restore_once(owner, objects, item, setting)
                };
                report.record_state(&what, state)?;
            }
        }
        Ok(())
    }

    /// Describes an entry that nobody can get; `None` if it had no effect in the backup either.
    fn loss(&self, mailbox: &str, entry: &AclEntry) -> Result<Option<String>, RestoreError> {
        let past = match self.grants.subject_of(entry.grantee) {
            Some(PolicySubject::Account(id)) => {
                let record = self.restore.directory.read(meta_query::account_by_id(id))?;
                record.map(|record| record.address)
            }
            Some(PolicySubject::Alias(group)) => Some(group),
            _ => None,
        };
        let (with, why) = match (past, entry.grantee) {
            (Some(address), _) => (address.to_string(), "that address has a new owner"),
            (None, AclGrantee::Anyone) => ("anyone".to_owned(), "it meant another domain"),
            (None, _) => return Ok(None),
        };
        let rights = entry.rights;
        Ok(Some(format!("Share not restored: {mailbox} for {with} ({rights}), because {why}.")))
    }

    /// Returns the backed-up address of a group that is gone or has new members.
    fn changed_group(&self, grantee: AclGrantee) -> Result<Option<Address>, RestoreError> {
        match self.grants.subject_of(grantee) {
            Some(PolicySubject::Alias(group)) if !self.counterparts.is_same_group(&group)? => {
                Ok(Some(group))
            }
            _ => Ok(None),
        }
    }

    /// True if another alias may have taken a group's address. The record that gives a group its
    /// random number in the owner's ACLs is removed with the alias.
    fn is_replaced_group(&self, grantee: AclGrantee) -> Result<bool, RestoreError> {
        let Some(group) = self.changed_group(grantee)? else {
            return Ok(false);
        };
        let target = Some(RestoredSubject::Alias(self.counterparts.names.address(&group)));
        let referring = PolicySelection::Referring(PolicySubject::Alias(group));
        let records = self.restore.directory.list(meta_list::policies(referring))?;
        let Some(record) = records.into_iter().find(|of| {
            of.key.kind == PolicyKind::ACCOUNT_SHARE
                && of.key.owner == PolicySubject::Account(self.owner)
                && !of.key.name.is_empty()
        }) else {
            return Ok(true);
        };
        let owner = RestoredSubject::Account(self.destination.clone());
        let policy = to_restored(&record.key, &record.value, owner, target);
        let compare = restore_calls::policy(self.destination.clone(), policy, false);
        Ok(self.restore.server.send(compare)? != PolicyState::Unchanged)
    }

    /// Returns the grantee if it exists, and cannot be a successor.
    fn counterpart(&self, grantee: AclGrantee) -> Result<Option<ShareGrantee>, RestoreError> {
        match self.grants.subject_of(grantee) {
            Some(PolicySubject::Account(id)) => {
                Ok(self.counterparts.account(id)?.map(ShareGrantee::User))
            }
            Some(PolicySubject::Alias(group)) if !self.counterparts.is_same_group(&group)? => {
                Ok(None)
            }
            _ => self.grantee(grantee),
        }
    }

    fn grantee(&self, grantee: AclGrantee) -> Result<Option<ShareGrantee>, RestoreError> {
        if grantee == AclGrantee::Anyone {
            return Ok(self.is_same_domain.then_some(ShareGrantee::Anyone));
        }
        let subject = self.grants.subject_of(grantee);
        subject.map_or(Ok(None), |subject| self.locate(&subject))
    }

    /// Finds the current address of an account or group; `None` if it has passed to a successor.
    fn locate(&self, subject: &PolicySubject) -> Result<Option<ShareGrantee>, RestoreError> {
        let (directory, live) = (self.restore.directory, self.restore.live);
        let address = match self.counterparts.names.subject(subject) {
            PolicySubject::Alias(group) => live.account(&group).is_none().then_some(group),
            PolicySubject::Account(id) => {
                let Some(record) = directory.read(meta_query::account_by_id(id))? else {
                    return Ok(None);
                };
                let record = self.counterparts.names.record(*record);
                match live.locate(&record, self.restore.server) {
                    // A removed account may still be restored under its address.
                    Ok(address) => address.or(Some(record.address)),
                    Err(RestoreError::Refused(_)) => None,
                    Err(error) => return Err(error),
                }
            }
            PolicySubject::Site | PolicySubject::Domain(_) => None,
        };
        Ok(address.map(ShareGrantee::User))
    }
}

/// Reads the backed-up grants of access to an owner's mailboxes.
pub fn past_grants(
    directory: &DirectoryState<'_>,
    owner: AccountId,
) -> Result<AccountShares, RestoreError> {
    let owner = PolicySubject::Account(owner);
    let referring = meta_list::policies(PolicySelection::Referring(owner.clone()));
    (directory.list(referring)?.into_iter())
        .filter(|of| of.key.kind == PolicyKind::ACCOUNT_SHARE && of.key.owner == owner)
        .map(|record| Stored::<Share>::try_from(record).map_err(damaged))
        .collect()
}

/// Formats the command that grants a share. Users choose mailbox names, so it is quoted for a shell.
pub(super) fn share_command(
    owner: &Address,
    grantee: &ShareGrantee,
    rights: Rights,
    mailbox: &str,
) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-+@".contains(c);
    let quote = |word: String| match word.chars().all(is_plain) {
        true => word,
        false => format!("'{}'", word.replace('\'', r"'\''")),
    };
    let [owner, grantee, mailbox] =
        [owner.to_string(), grantee.to_string(), mailbox.to_owned()].map(quote);
    format!("mailrook share add {owner} {grantee} {rights} --mailbox={mailbox}")
}

/// Parses a share's rights. Letters of a newer server count as all rights.
fn rights(share: &MailboxShare) -> Rights {
    Rights::parse(&share.rights).unwrap_or(Rights::ALL)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn share_command_quotes_the_mailbox() {
        let owner = Address::parse("a@example.test").unwrap();
        assert_eq!(
            share_command(&owner, &ShareGrantee::Anyone, Rights::READ, "Ann's $5"),
            r"mailrook share add a@example.test anyone r --mailbox='Ann'\''s $5'"
        );
    }
}
