//! App passwords: one for each device or program of a user, for some protocols alone.
//!
//! The server makes them up and shows them once. They are passwords of the account like others, with scopes; so an
//! account's passwords that an administrator has made for devices are listed and ended here as well.

use mailrook_net::{BlockingPool, PoolOverloaded};
use mailrook_sasl::{AppPassword, PasswordVerifierError};
use mailrook_store_api::{
    AccountDirectory, SharedTables, StoreError,
    meta::{AccountRecord, Credential, CredentialScope, MetaCommand, MetaRefusal, MetaReply},
    unexpected_reply,
};
use mailrook_types::{Address, Timestamp};
use thiserror::Error;

use crate::{
    app_password_uses::{AppPasswordUse, is_app_password, last_uses},
    second_factor::require_level,
    stored_passwords::{new_credential, salt_of},
};

/// Scopes of an app password that names none: everything but the login form of the site, which is where app passwords
/// are made.
pub const APP_PASSWORD_SCOPES: [CredentialScope; 4] = [
    CredentialScope::Imap,
    CredentialScope::Pop3,
    CredentialScope::Smtp,
    CredentialScope::Jmap,
];

/// Text for mail programs whose app password is removed.
pub const APP_PASSWORD_REMOVED: &str = "your app password was removed";

/// App password in a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppPasswordInfo {
    /// Name that the user gave it.
    pub name: String,
    /// Protocols that accept it.
    pub scopes: Vec<CredentialScope>,
    /// Time at which it was made.
    pub created: Timestamp,
    /// Last use; `None` if it was never used.
    pub last_use: Option<AppPasswordUse>,
}

/// Failure to change how an account logs in.
#[derive(Debug, Error)]
pub enum AccountChangeError {
    /// It cannot be; the text says why.
    #[error("{0}")]
    Refused(String),
    /// The request itself is wrong.
    #[error("{0}")]
    Invalid(String),
    /// The user has to give the password, as the login is too long ago.
    #[error("this change needs the present password")]
    PasswordRequired,
    /// The store cannot do it now, or is at fault.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Too many passwords are being hashed.
    #[error(transparent)]
    Overloaded(#[from] PoolOverloaded),
}

impl From<MetaRefusal> for AccountChangeError {
    fn from(refusal: MetaRefusal) -> AccountChangeError {
        AccountChangeError::Refused(refusal.to_string())
    }
}

impl From<PasswordVerifierError> for AccountChangeError {
    fn from(error: PasswordVerifierError) -> AccountChangeError {
        StoreError::Internal(error.to_string()).into()
    }
}

/// Adds an app password, which is known only by the result. Without scopes it gets [`APP_PASSWORD_SCOPES`]. A mail
/// program may speak either IMAP or POP3, so that one of them opens both.
///
/// # Errors
/// The account is unknown, has such a password already, or has too many.
pub async fn add_app_password(
    directory: &dyn AccountDirectory,
    hashing: &BlockingPool,
    address: &Address,
    name: &str,
    scopes: &[CredentialScope],
) -> Result<AppPassword, AccountChangeError> {
    require_level(directory).await?;
    let record = known_account(directory, address).await?;
    if record.credentials.iter().any(|known| known.name == name) {
        let text = format!("{address} has a password named {name:?} already: choose another name");
        return Err(AccountChangeError::Refused(text));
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
        .run(move || {
            let verifier = password.verifier(salt);
            (password, verifier)
        })
        .await?;
    let command = MetaCommand::PutCredential {
        address: record.address.clone(),
        credential: new_credential(name, scopes, &verifier),
    };
    match directory.command(command).await? {
        MetaReply::Account(_) => Ok(password),
        MetaReply::Refused(refusal) => Err(refusal.into()),
        other => Err(unexpected_reply(&other).into()),
    }
}

/// App passwords of an account, and their last uses.
///
/// # Errors
/// The tables cannot be reached.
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
/// The account has no app password of this name.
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
    let command = MetaCommand::RemoveCredential {
        address: record.address.clone(),
        name: name.to_owned(),
    };
    match directory.command(command).await? {
        MetaReply::Account(record) => Ok(record),
        MetaReply::Refused(refusal) => Err(refusal.into()),
        other => Err(unexpected_reply(&other).into()),
    }
}

async fn known_account(
    directory: &dyn AccountDirectory,
    address: &Address,
) -> Result<Box<AccountRecord>, AccountChangeError> {
    let record = directory.account_by_address(address).await?;
    record.ok_or_else(|| MetaRefusal::NoSuchAccount(address.clone()).into())
}
