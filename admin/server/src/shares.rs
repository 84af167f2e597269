//! Handlers for mailbox sharing requests (RFC 4314).

use mailrook_admin_api::{AdminReply, MailboxShare, ShareGrantee};
use mailrook_store_api::{
    RevokedDomainAccess, SHARING_OWNERS_MAX, ShareAudience, SharingOwners,
    meta::MetaCommand,
    shard::{AccountOperation, AclGrantee, LEVEL_SHARING, MailboxRef},
};
use mailrook_types::{Address, MailboxName, Rights, RightsUpdate};

use super::request_handler::{AdminError, AdminResult, DONE, RequestHandler};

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
        self.require_sharing().await?;
        let record = self.known_account(owner).await?;
        let (subject, audience) = match with {
            ShareGrantee::Anyone => (
                AclGrantee::Anyone,
                ShareAudience::Domain(record.address.domain.clone()),
            ),
            ShareGrantee::User(user) => {
                let user = self.known_account(user).await?.id;
                if user == record.id {
                    let text = format!("{owner} owns the mailbox and always has all rights to it");
                    return Err(AdminError::Refused(text));
                }
                (AclGrantee::Account(user), ShareAudience::Account(user))
            }
        };
        let status = self.mailstore.status(record.id, MailboxRef::Name(name));
        let id = status.await?.ok_or_else(no_mailbox)?.id;
        // Record the share first, so that anyone who has rights can see the mailbox.
        if !rights.is_empty()
            && !SharingOwners::record_owner(&*self.tables, &audience, record.id).await?
        {
            let text = format!(
                "{SHARING_OWNERS_MAX} accounts already share mailboxes with {with}, which is the limit"
            );
            return Err(AdminError::Refused(text));
        }
        let change = AccountOperation::SetAcl {
            mailbox: MailboxRef::Id(id),
            grantee: subject,
            update: RightsUpdate::Replace,
            rights,
        };
        let mut lane = self.mailstore.open_operation_sequence().await?;
        let changed = self
            .mailstore
            .execute_operation(&mut lane, record.id, change)
            .await?;
        match changed {
            Ok(_) => Ok(DONE),
            Err(refusal) => Err(AdminError::Refused(refusal.to_string())),
        }
    }

    /// Changes an account's address. Mailboxes shared with everyone in the old domain must not
    /// become visible to the users of a new domain.
    pub(super) async fn rename_account(&self, from: Address, to: Address) -> AdminResult {
        let record = self.directory.account_by_address(&from).await?;
        if let Some(record) = &record {
            self.check_rename_at_backend(record).await?;
        }
        let shares = match record {
            Some(record) if record.address.domain != to.domain => {
                Some(RevokedDomainAccess::revoke(&*self.mailstore, record.id).await?)
            }
            _ => None,
        };
        let renamed = self.change(MetaCommand::RenameAccount { from, to }).await;
        if let (Err(AdminError::Refused(_)), Some(shares)) = (&renamed, shares) {
            shares.restore(&*self.mailstore).await?;
        }
        renamed
    }

    /// Lists the shares of all mailboxes of an account, or of one mailbox.
    pub(super) async fn shares(&self, owner: &Address, mailbox: Option<&str>) -> AdminResult {
        self.require_sharing().await?;
        let record = self.known_account(owner).await?;
        let list = self.mailstore.mailboxes(record.id).await?;
        let mut shares = Vec::new();
        let mut is_known = mailbox.is_none();
        let wanted = mailbox.map(MailboxName::parse).transpose().ok().flatten();
        for info in list.unwrap_or_default().mailboxes {
            if mailbox.is_some() && wanted.as_ref() != Some(&info.name) {
                continue;
            }
            is_known = true;
            let entries = self
                .mailstore
                .access_list(record.id, MailboxRef::Id(info.status.id));
            for entry in entries.await?.unwrap_or_default() {
                let with = match entry.grantee {
                    AclGrantee::Anyone => ShareGrantee::Anyone,
                    AclGrantee::Account(id) => match self.directory.account_by_id(id).await? {
                        Some(user) => ShareGrantee::User(user.address),
                        // Skip grantees whose accounts were removed.
                        None => continue,
                    },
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
            true => Ok(AdminReply::Shares { shares }),
            false => {
                let mailbox = mailbox.unwrap_or_default();
                Err(AdminError::Refused(format!(
                    "{owner} has no mailbox {mailbox}"
                )))
            }
        }
    }

    /// Fails unless the cluster's feature level supports ACLs.
    async fn require_sharing(&self) -> Result<(), AdminError> {
        if self.mailstore.has_feature_level(LEVEL_SHARING).await? {
            return Ok(());
        }
        let text = format!(
            "sharing mailboxes requires feature level {LEVEL_SHARING}: upgrade every node, then \
             run `mailrook cluster upgrade`"
        );
        Err(AdminError::Refused(text))
    }
}
