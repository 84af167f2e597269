//! The rule of `restore account`: mail does not return to a mailbox that has gained readers. Its
//! owner may have deleted it in order to share the mailbox. It goes below a private mailbox instead.

use mailrook_restore_plan::PRIVATE_FOLDER;
use mailrook_sharing::delegation::{AccountShares, address_of};
use mailrook_store_api::{
    StoreError,
    meta::PolicySubject,
    shard::{AclEntry, AclGrantee, CommandRefusal, MailboxRef, effective_rights},
};
use mailrook_types::MailboxName;

use crate::KeptMail;

/// Grantee who can read a mailbox.
pub(crate) struct Reader {
    /// Grantees whose rights apply to this reader.
    identities: Vec<AclGrantee>,
}

impl Reader {
    pub(crate) fn could_read(&self, former: &[AclEntry]) -> bool {
        effective_rights(former, &self.identities).exposes_mail()
    }
}

impl KeptMail<'_> {
    /// Names a mailbox without readers for the mail of one that has gained some.
    pub(crate) async fn private_folder(
        &self,
        shared: &MailboxName,
    ) -> Result<Result<MailboxName, CommandRefusal>, StoreError> {
        let mut name = shared.clone();
        loop {
            name = match MailboxName::parse(&format!("{PRIVATE_FOLDER}/{name}")) {
                Ok(longer) => longer,
                Err(error) => return Ok(Err(CommandRefusal::Limit(error.to_string()))),
            };
            if self.readers(&name).await?.is_empty() {
                return Ok(Ok(name));
            }
        }
    }

    /// Lists the readers of a mailbox, except those of the whole account, from whom no mailbox can be
    /// hidden.
    pub(crate) async fn readers(&self, name: &MailboxName) -> Result<Vec<Reader>, StoreError> {
        let Some(&mailbox) = self.destinations.ids.get(name) else {
            return Ok(Vec::new());
        };
        let (directory, owner) = (self.services.directory, self.owner);
        let acl = self.services.mailstore.access_list(owner.id, MailboxRef::Id(mailbox)).await?;
        let mut acl = acl.unwrap_or_default();
        acl.retain(|of| of.rights.exposes_mail() && of.grantee != AclGrantee::Account(owner.id));
        let mut readers = Vec::new();
        if acl.is_empty() {
            return Ok(readers);
        }
        let shares = AccountShares::read(directory, owner.id).await?;
        for AclEntry { grantee, .. } in acl {
            let mut identities = vec![grantee];
            if grantee != AclGrantee::Anyone {
                // A removed group or account reads nothing.
                let Some(subject) = shares.subject_of(grantee) else { continue };
                let Some(address) = address_of(directory, &subject).await? else { continue };
                if shares.whole.iter().any(|(of, rights)| *of == subject && rights.exposes_mail()) {
                    continue;
                }
                // A group may have members in other domains.
                let is_user = matches!(subject, PolicySubject::Account(_));
                if is_user && address.domain == owner.address.domain {
                    identities.push(AclGrantee::Anyone);
                }
            }
            readers.push(Reader { identities });
        }
        Ok(readers)
    }
}
