//! Upgrades of foreign passwords, and their indexes.

use mailrook_kv::KvError;
use mailrook_types::{AccountId, Address};

use super::{CommandHandler, HandlerError, HandlerResult, credentials::check_credential, invalid};
use crate::{
    AccountRecord, Credential, CredentialScope, ForeignPassword, MetaReply,
    foreign_password::MAIN,
    key,
    tables::{delete, put},
};

/// Refuses to replace the password of a synced account, which would silently unlink it from LDAP.
pub(super) fn refuse_if_in_ldap(account: &Address, known: &Credential) -> Result<(), HandlerError> {
    match known.ldap_id() {
        Some(_) => {
            Err(invalid(format!("{account} is synced from LDAP: change its password there")))
        }
        None => Ok(()),
    }
}

impl CommandHandler<'_, '_> {
    pub(super) fn replace_verifier(
        &mut self,
        account: AccountId,
        name: &str,
        before: &[u8],
        verifier: Vec<u8>,
    ) -> HandlerResult {
        let Some(mut record) = self.tables().account(account)? else {
            return Ok(MetaReply::Done);
        };
        let mut passwords = record.credentials.iter_mut();
        let Some(known) = passwords.find(|known| known.name == name && known.verifier == before)
        else {
            return Ok(MetaReply::Done);
        };
        refuse_if_in_ldap(&record.address, known)?;
        known.verifier = verifier;
        check_credential(known, self.feature_level()?)?;
        self.put_account(&record);
        Ok(MetaReply::Account(Box::new(record)))
    }

    pub(super) fn renew_credential(
        &mut self,
        account: AccountId,
        name: &str,
        version_before: u64,
        verifier: Vec<u8>,
    ) -> HandlerResult {
        let Some(mut record) = self.tables().account(account)? else {
            return Ok(MetaReply::Done);
        };
        let is_unchanged =
            |known: &&mut Credential| known.name == name && known.version == version_before;
        let Some(known) = record.credentials.iter_mut().find(is_unchanged) else {
            return Ok(MetaReply::Done);
        };
        if known.verifier != verifier {
            refuse_if_in_ldap(&record.address, known)?;
        }
        record.credentials_version += 1;
        (known.verifier, known.version) = (verifier, record.credentials_version);
        check_credential(known, self.feature_level()?)?;
        self.put_account(&record);
        Ok(MetaReply::Account(Box::new(record)))
    }

    /// Delegates the account's password check to its new external back end, unless the account has
    /// a password on this cluster.
    pub(super) fn refer_password_to_home(&self, record: &mut AccountRecord) -> Result<(), KvError> {
        let Some(home) = record.home.external() else {
            return Ok(());
        };
        let verifier = ForeignPassword::AtBackend(home.clone()).to_verifier();
        for known in &mut record.credentials {
            if matches!(known.foreign(), Some(ForeignPassword::AtBackend(_))) {
                known.verifier.clone_from(&verifier);
            }
        }
        if record.credentials.is_empty() {
            let factor = self.tables().second_factor(record.id)?;
            record.credentials.push(Credential {
                name: MAIN.to_owned(),
                scopes: factor.iter().map(|_| CredentialScope::Browser).collect(),
                verifier,
                version: record.credentials_version,
                created: self.now,
            });
        }
        Ok(())
    }

    /// Updates the indexes for an account; `record` is `None` if it was removed.
    pub(super) fn index_foreign_passwords(
        &mut self,
        id: AccountId,
        record: Option<&AccountRecord>,
    ) {
        let passwords = record.into_iter().flat_map(|record| &record.credentials);
        let foreign: Vec<ForeignPassword> = passwords.filter_map(Credential::foreign).collect();
        // Logins of an account at a back end are counted with the back end, if it takes any.
        let needs_plaintext = record.is_some_and(|record| {
            let is_checked_here = |password| !matches!(password, &ForeignPassword::AtBackend(_));
            let counts = record.home.is_here() && !foreign.is_empty();
            record.enabled && (counts || foreign.iter().any(is_checked_here))
        });
        match needs_plaintext {
            true => put(self.view, key::foreign_password(id), &id),
            false => delete(self.view, key::foreign_password(id)),
        }
        let backend = foreign.into_iter().find_map(|password| match password {
            ForeignPassword::AtBackend(home) => Some(home.backend),
            ForeignPassword::Hash(_) | ForeignPassword::Ldap(_) => None,
        });
        match backend {
            Some(backend) => put(self.view, key::password_at_backend(id), &(id, backend)),
            None => delete(self.view, key::password_at_backend(id)),
        }
    }

    /// Refuses to remove a back end while it alone knows the passwords of some accounts.
    pub(super) fn refuse_if_passwords_at(&self, backend: &str) -> Result<(), HandlerError> {
        let accounts = self.tables().accounts_with_password_at(backend)?;
        let first = accounts.first().map(|id| self.tables().account(*id));
        match first.transpose()?.flatten() {
            Some(first) => Err(invalid(format!(
                "back end {backend} still checks the password of {} ({} in all): set or remove the \
                 password of each account that has not logged in yet",
                first.address,
                accounts.len()
            ))),
            None => Ok(()),
        }
    }
}
