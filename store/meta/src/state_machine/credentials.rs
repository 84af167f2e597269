//! Commands that set and remove account passwords.

use mailrook_types::{Address, Feature};

use super::{
    CommandHandler, HandlerError, HandlerResult, foreign_passwords::refuse_if_in_ldap, limit,
};
use crate::{AccountRecord, Credential, CredentialScope, MetaRefusal, MetaReply};

/// Maximum number of passwords per account: one for each of a person's devices. Every login reads them all.
pub const CREDENTIALS_MAX: usize = 32;
/// Maximum length of a password's name.
pub const CREDENTIAL_NAME_BYTES_MAX: usize = 64;
/// Maximum length of a verifier. Mailrook's have about 300 bytes; imported ones may have longer salts.
pub const VERIFIER_BYTES_MAX: usize = 1024;

/// Checks a password that is to be stored, at the cluster's feature level.
pub(super) fn check_credential(credential: &Credential, level: u32) -> Result<(), HandlerError> {
    let name = &credential.name;
    if name.is_empty()
        || name.len() > CREDENTIAL_NAME_BYTES_MAX
        || name.chars().any(char::is_control)
    {
        let text = format!(
            "a password's name has 1 to {CREDENTIAL_NAME_BYTES_MAX} bytes, none a control character"
        );
        return Err(limit(text));
    }
    if credential.verifier.len() > VERIFIER_BYTES_MAX {
        return Err(limit(format!("a verifier has at most {VERIFIER_BYTES_MAX} bytes")));
    }
    // A list longer than the number of scopes must contain duplicates. Versions below this level
    // know three scopes.
    if level < Feature::AppPasswords.level() && credential.scopes.len() > 3 {
        return Err(limit("a password has at most three scopes".to_owned()));
    }
    if credential.scopes.len() > CredentialScope::ALL.len() {
        return Err(limit("a password has at most five scopes".to_owned()));
    }
    Ok(())
}

impl CommandHandler<'_, '_> {
    pub(super) fn put_credential(
        &mut self,
        address: Address,
        mut credential: Credential,
    ) -> HandlerResult {
        let mut record = self.require_account(&address)?;
        check_credential(&credential, self.feature_level()?)?;
        if credential.scopes.is_empty() && self.tables().second_factor(record.id)?.is_some() {
            credential.scopes = vec![CredentialScope::Browser];
        }
        let present = record.credentials.iter().position(|known| known.name == credential.name);
        if present.is_none() && record.credentials.len() >= CREDENTIALS_MAX {
            return Err(limit(format!("an account has at most {CREDENTIALS_MAX} passwords")));
        }
        if let Some(at) = present
            && credential.ldap_id().is_none()
        {
            refuse_if_in_ldap(&record.address, &record.credentials[at])?;
        }
        record.credentials_version += 1;
        let credential =
            Credential { version: record.credentials_version, created: self.now, ..credential };
        match present {
            Some(at) => record.credentials[at] = credential,
            None => record.credentials.push(credential),
        }
        self.keep(record)
    }

    pub(super) fn remove_credential(&mut self, address: Address, name: String) -> HandlerResult {
        let mut record = self.require_account(&address)?;
        let before = record.credentials.len();
        record.credentials.retain(|known| known.name != name);
        if record.credentials.len() == before {
            return Err(MetaRefusal::NoSuchCredential(name).into());
        }
        record.credentials_version += 1;
        self.keep(record)
    }

    fn keep(&mut self, record: AccountRecord) -> HandlerResult {
        self.put_account(&record);
        Ok(MetaReply::Account(Box::new(record)))
    }
}
