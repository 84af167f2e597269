//! Handlers for mailbox sharing requests (RFC 4314).

use mailrook_admin_api::{AdminReply, MailboxShare, ShareGrantee};
use mailrook_sharing::{
    RevokedDomainAccess, SHARING_OWNERS_MAX, ShareAudience, SharingOwners,
    delegation::{AccountShares, DelegatedAccess, address_of},
};
use mailrook_store_api::{
    MailstoreCalls,
    meta::{AccountRecord, MetaCommand, PolicySubject},
    shard::{AclGrantee, MailboxRef, account_operation},
};
use mailrook_types::{AccountId, Address, MailboxId, MailboxName, Rights, RightsUpdate};

use super::{
    delegation::Party,
    request_handler::{AdminError, AdminResult, DONE, RequestHandler},
};

/// Maximum shares per listing, about a megabyte. Owners with more must be queried one mailbox at a
/// time.
const LISTED_MAX: usize = 10_000;

impl RequestHandler {
    /// Replaces a grantee's rights to a mailbox; empty rights revoke all access.
    pub(super) async fn share(
        &self,
        owner: &Address,
        mailbox: &str,
        with: &ShareGrantee,
        letters: &str,
    ) -> AdminResult {
        let rights =
            Rights::parse(letters).map_err(|error| AdminError::Invalid(error.to_string()))?;
        let no_mailbox = || AdminError::Refused(format!("{owner} has no mailbox {mailbox}"));
        let name = MailboxName::parse(mailbox).map_err(|_| no_mailbox())?;
        let record = self.known_account(owner).await?;
        let party = match with {
            ShareGrantee::Anyone => None,
            ShareGrantee::User(address) => Some(self.party(address).await?),
        };
        let status = self.mailstore.status(record.id, MailboxRef::Name(name));
        let id = status.await?.ok_or_else(no_mailbox)?.id;
        let grantee = self.acl_grantee(&record, party.as_ref(), !rights.is_empty());
        let grantee = grantee.await?;
        if let Some(party) = party.as_ref().filter(|_| rights.is_empty()) {
            self.require_group_entry(record.id, id, party, grantee).await?;
        }
        if let Some(grantee) = grantee {
            self.replace_acl_entry(record.id, id, grantee, rights).await?;
        }
        let Some(party) = party else {
            return Ok(DONE);
        };
        // Tell the administrator if the grantee has more than the rights that were just set.
        let delegated = DelegatedAccess::to(&*self.directory, party.subject, record.id).await?;
        let acl = self.mailstore.access_list(record.id, MailboxRef::Id(id));
        let further = delegated.rights_under(&acl.await?.unwrap_or_default());
        if rights.contains(further) {
            return Ok(DONE);
        }
        let note = format!(
            "{with} has the rights {} to {mailbox} of {owner}, through a group \
             or a share of the whole account.",
            rights | further
        );
        Ok(AdminReply::Noted { done: true, note })
    }

    /// Returns the ACL grantee for an account, a group or, without `party`, `anyone`. Before rights
    /// are granted, records the share, so that all who have rights can find the mailbox. Returns
    /// `None` for a group that has no rights to revoke.
    async fn acl_grantee(
        &self,
        owner: &AccountRecord,
        party: Option<&Party>,
        is_grant: bool,
    ) -> Result<Option<AclGrantee>, AdminError> {
        let (grantee, audience) = match party.map(|party| (party, &party.subject)) {
            None => (AclGrantee::Anyone, ShareAudience::Domain(owner.address.domain.clone())),
            Some((_, PolicySubject::Account(user))) if *user == owner.id => {
                return Err(AdminError::Refused(format!(
                    "{} owns the mailbox and always has all rights to it",
                    owner.address
                )));
            }
            Some((_, PolicySubject::Account(user))) => {
                (AclGrantee::Account(*user), ShareAudience::Account(*user))
            }
            Some((group, _)) if is_grant => return self.acl_group(owner.id, group).await.map(Some),
            Some((group, _)) => {
                let shares = AccountShares::read(&*self.directory, owner.id).await?;
                let mut groups = shares.groups.into_iter();
                let known = groups.find(|(_, address)| *address == group.address);
                return Ok(known.map(|(id, _)| AclGrantee::Group(id)));
            }
        };
        if is_grant && !SharingOwners::record_owner(&*self.tables, &audience, owner.id).await? {
            let with = party.map_or("anyone".to_owned(), |party| party.address.to_string());
            return Err(AdminError::Refused(format!(
                "{SHARING_OWNERS_MAX} accounts already share mailboxes with {with}, which is the limit"
            )));
        }
        Ok(Some(grantee))
    }

    /// Refuses a revocation from an alias that has no entry in the ACL. The administrator means an
    /// account, such as the one that had this address before a rename, which would keep its rights.
    async fn require_group_entry(
        &self,
        owner: AccountId,
        mailbox: MailboxId,
        party: &Party,
        grantee: Option<AclGrantee>,
    ) -> Result<(), AdminError> {
        if !matches!(party.subject, PolicySubject::Alias(_)) {
            return Ok(());
        }
        let acl = self.mailstore.access_list(owner, MailboxRef::Id(mailbox));
        let acl = acl.await?.unwrap_or_default();
        if acl.iter().any(|entry| Some(entry.grantee) == grantee) {
            return Ok(());
        }
        Err(AdminError::Refused(format!(
            "nothing changed: {} is an alias, and has no rights of its own to this mailbox; \
             `mailrook share list` shows who has rights",
            party.address
        )))
    }

    pub(super) async fn replace_acl_entry(
        &self,
        owner: AccountId,
        id: MailboxId,
        grantee: AclGrantee,
        rights: Rights,
    ) -> Result<(), AdminError> {
        let change =
            account_operation::set_acl(MailboxRef::Id(id), grantee, RightsUpdate::Replace, rights);
        let mut lane = self.mailstore.open_operation_sequence().await?;
        let changed = self.mailstore.write_account(&mut lane, owner, change).await?;
        changed.map_err(|refusal| AdminError::Refused(refusal.to_string()))
    }

    /// Changes an account's address. Mailboxes shared with everyone in the old domain must not
    /// become visible to the users of a new domain.
    pub(super) async fn rename_account(
        &self,
        from: Address,
        to: Address,
        keep_old_address: bool,
    ) -> AdminResult {
        let record = self.directory.account_by_address(&from).await?;
        if let Some(record) = &record {
            self.check_rename_at_backend(record).await?;
        }
        let moved = record.filter(|record| record.address.domain != to.domain).map(|of| of.id);
        let shares = match moved {
            Some(account) => Some(RevokedDomainAccess::revoke(&*self.mailstore, account).await?),
            None => None,
        };
        let renamed =
            self.change(MetaCommand::RenameAccountWithAlias { from, to, keep_old_address }).await;
        if let (Err(AdminError::Refused(_)), Some(shares)) = (&renamed, shares) {
            shares.restore(&*self.mailstore).await?;
        }
        if let Some(account) = moved.filter(|_| renamed.is_ok()) {
            Box::pin(self.follow_domain_retention(account)).await?;
        }
        renamed
    }

    /// Lists the shares of all mailboxes of an account, or of one mailbox.
    pub(super) async fn shares(
        &self,
        owner: &Address,
        mailbox: Option<&str>,
    ) -> Result<Vec<MailboxShare>, AdminError> {
        let record = self.known_account(owner).await?;
        let wanted = mailbox.map(MailboxName::parse).transpose().ok().flatten();
        let prefix = wanted.as_ref().map_or("", MailboxName::as_str);
        let list = self.mailstore.mailboxes_by_prefix(record.id, prefix).await?;
        let granted = AccountShares::read(&*self.directory, record.id).await?;
        let mut shares = Vec::new();
        for (grantee, rights) in &granted.whole {
            let address = address_of(&*self.directory, grantee).await?;
            shares.extend(address.map(|address| MailboxShare {
                mailbox: MailboxShare::ALL_MAILBOXES.to_owned(),
                with: ShareGrantee::User(address),
                rights: rights.to_string(),
            }));
        }
        let mut is_known = mailbox.is_none();
        for info in list.unwrap_or_default().mailboxes {
            if mailbox.is_some() && wanted.as_ref() != Some(&info.name) {
                continue;
            }
            is_known = true;
            let entries = self.mailstore.access_list(record.id, MailboxRef::Id(info.status.id));
            for entry in entries.await?.unwrap_or_default() {
                let address = match granted.subject_of(entry.grantee) {
                    Some(subject) => address_of(&*self.directory, &subject).await?,
                    None => None,
                };
                let with = match address {
                    Some(address) => ShareGrantee::User(address),
                    None if entry.grantee == AclGrantee::Anyone => ShareGrantee::Anyone,
                    // Skip accounts and groups that were removed.
                    None => continue,
                };
                if shares.len() >= LISTED_MAX {
                    let text = format!("{owner} has too many shares to list: specify a mailbox");
                    return Err(AdminError::Refused(text));
                }
                shares.push(MailboxShare {
                    mailbox: info.name.to_string(),
                    with,
                    rights: entry.rights.to_string(),
                });
            }
        }
        match is_known {
            true => Ok(shares),
            false => {
                let mailbox = mailbox.unwrap_or_default();
                Err(AdminError::Refused(format!("{owner} has no mailbox {mailbox}")))
            }
        }
    }
}
