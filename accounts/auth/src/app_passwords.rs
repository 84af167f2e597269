//! App passwords: per-device or per-application passwords that are restricted to specific
//! protocols.
//!
//! The server generates them and shows them once. They are ordinary account passwords with scopes,
//! so device passwords created by an administrator are also listed and removed here.

use mailrook_net::{BlockingPool, PoolOverloaded};
use mailrook_sasl::{AppPassword, PasswordVerifierError};
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls, SharedTables, StoreError,
    meta::{AccountRecord, Credential, CredentialScope, MetaRefusal, meta_command},
};
use mailrook_types::{Address, Timestamp};
use thiserror::Error;

use crate::{
    CredentialRefusal,
    app_password_uses::{AppPasswordUse, is_app_password, last_uses},
    stored_passwords::{new_credential, salt_of},
};

/// Default scopes of an app password: everything except the web login form, where app passwords are
/// created.
pub const APP_PASSWORD_SCOPES: [CredentialScope; 4] =
    [CredentialScope::Imap, CredentialScope::Pop3, CredentialScope::Smtp, CredentialScope::Jmap];

/// Message sent to mail clients whose app password has been removed.
pub const APP_PASSWORD_REMOVED: &str = "your app password was removed";

/// Entry in a list of app passwords.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppPasswordInfo {
    /// Name chosen by the user.
    pub name: String,
    /// Protocols for which the password is valid.
    pub scopes: Vec<CredentialScope>,
    /// Creation time.
    pub created: Timestamp,
    /// Last login with the app password; `None` if it was never used.
    pub last_use: Option<AppPasswordUse>,
}

/// Error from changing an account's credentials.
#[derive(Debug, Error)]
pub enum AccountChangeError {
    /// The change is not allowed; the string gives the reason.
    #[error("{0}")]
    Refused(String),
    /// The change is not allowed, for a cause that clients tell apart.
    #[error(transparent)]
    Credential(#[from] CredentialRefusal),
    /// The request is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The login is not recent, so the user must enter the password again.
    #[error("this change requires the current password")]
    PasswordRequired,
    /// The store is unavailable or failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The password hashing pool is overloaded.
    #[error(transparent)]
    Overloaded(#[from] PoolOverloaded),
}

impl From<MetaRefusal> for AccountChangeError {
    fn from(refusal: MetaRefusal) -> AccountChangeError {
        match refusal {
            MetaRefusal::Limit(_) => CredentialRefusal::Limit(refusal.to_string()).into(),
            _ => AccountChangeError::Refused(refusal.to_string()),
        }
    }
}

impl From<PasswordVerifierError> for AccountChangeError {
    fn from(error: PasswordVerifierError) -> AccountChangeError {
        StoreError::Internal(error.to_string()).into()
    }
}

/// Adds an app password and returns its plaintext, which is not stored. Empty scopes default to
/// [`APP_PASSWORD_SCOPES`]. Either of the IMAP and POP3 scopes grants both, because a mail client
/// may use either protocol.
///
/// # Errors
/// Fails if the account does not exist, already has a password with this name, or has too many
/// passwords.
pub async fn add_app_password(
    directory: &dyn AccountDirectory,
    hashing: &BlockingPool,
    address: &Address,
    name: &str,
    scopes: &[CredentialScope],
) -> Result<AppPassword, AccountChangeError> {
    let record = known_account(directory, address).await?;
    if record.credentials.iter().any(|known| known.name == name) {
        return Err(CredentialRefusal::NameTaken(address.clone(), name.to_owned()).into());
    }
    let reads_mail = [CredentialScope::Imap, CredentialScope::Pop3];
    let has = |scope: &CredentialScope| {
        scopes.is_empty()
            || scopes.contains(scope)
            || reads_mail.contains(scope) && scopes.iter().any(|has| reads_mail.contains(has))
    };
    let scopes: Vec<_> = APP_PASSWORD_SCOPES.into_iter().filter(has).collect();
    let salt = salt_of(Some(&record))?;
    let password = AppPassword::random()?;
    let (password, verifier) = hashing
        .for_account(record.id)
        .run(move || {
            let verifier = password.verifier(salt);
            (password, verifier)
        })
        .await?;
    let credential = new_credential(name, scopes, &verifier);
    let put = meta_command::put_credential(record.address.clone(), credential);
    directory.write(put).await??;
    Ok(password)
}

/// Lists an account's app passwords with their last uses.
///
/// # Errors
/// Fails if the cluster-wide tables are unavailable.
pub async fn list_app_passwords(
    tables: &dyn SharedTables,
    record: &AccountRecord,
) -> Result<Vec<AppPasswordInfo>, StoreError> {
    let passwords = record.credentials.iter();
    let passwords: Vec<_> = passwords.filter(|known| is_app_password(known)).collect();
    let uses = last_uses(tables, record.id, &passwords).await?;
    let info = |(password, last_use): (&Credential, _)| AppPasswordInfo {
        name: password.name.clone(),
        scopes: password.scopes.clone(),
        created: password.created,
        last_use,
    };
    Ok(passwords.into_iter().zip(uses).map(info).collect())
}

/// Removes an app password, and returns the account.
///
/// # Errors
/// Fails if the account has no app password with this name.
pub async fn remove_app_password(
    directory: &dyn AccountDirectory,
    address: &Address,
    name: &str,
) -> Result<Box<AccountRecord>, AccountChangeError> {
    let record = known_account(directory, address).await?;
    let mut passwords = record.credentials.iter();
    if !passwords.any(|known| known.name == name && is_app_password(known)) {
        let text = format!("{address} has no app password named {name:?}");
        return Err(AccountChangeError::Refused(text));
    }
    let remove = meta_command::remove_credential(record.address.clone(), name.to_owned());
    Ok(directory.write(remove).await??)
}

async fn known_account(
    directory: &dyn AccountDirectory,
    address: &Address,
) -> Result<Box<AccountRecord>, AccountChangeError> {
    let record = directory.account_by_address(address).await?;
    record.ok_or_else(|| MetaRefusal::NoSuchAccount(address.clone()).into())
}
