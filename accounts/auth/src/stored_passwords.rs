//! Hashing of new passwords for storage.

use mailrook_foreign_hashes::ForeignHash;
use mailrook_net::BlockingPool;
use mailrook_sasl::{Password, PasswordSalt, PasswordVerifier, is_password_hash};
use mailrook_store_api::meta::{
    AccountRecord, Credential, CredentialScope, ForeignPassword, inherited_verifier,
};
use mailrook_types::Timestamp;

use crate::AccountChangeError;

/// Hashes a user-chosen password. `account` is the account's record, if it already exists.
///
/// # Errors
/// Fails if the input is not a valid password or is a password hash, or if the hashing pool is
/// overloaded.
pub async fn hash_password(
    hashing: &BlockingPool,
    account: Option<&AccountRecord>,
    name: &str,
    scopes: Vec<CredentialScope>,
    password: &str,
) -> Result<Credential, AccountChangeError> {
    if is_password_hash(password) {
        let text = "this is a password hash: provide the plaintext password, or use `mailrook account import`";
        return Err(AccountChangeError::Invalid(text.to_owned()));
    }
    let verifier = hash(hashing, account, password).await?;
    Ok(new_credential(name, scopes, &verifier))
}

/// Hashes a password that another server kept in plaintext.
///
/// # Errors
/// Fails if the input is not a valid password, or if the hashing pool is overloaded.
pub async fn import_password(
    hashing: &BlockingPool,
    account: Option<&AccountRecord>,
    name: &str,
    password: &str,
) -> Result<Credential, AccountChangeError> {
    let verifier = hash(hashing, account, password).await?.to_bytes();
    Ok(with_verifier(name, Vec::new(), inherited_verifier(&verifier)))
}

/// Wraps the password hash of another server, `{SCHEME}hash`, for storage.
///
/// # Errors
/// Fails if the hash cannot be verified here, or is a plaintext password.
pub fn import_hash(name: &str, hash: &str) -> Result<Credential, AccountChangeError> {
    let hash =
        ForeignHash::parse(hash).map_err(|error| AccountChangeError::Invalid(error.to_string()))?;
    let verifier = ForeignPassword::Hash(hash.reveal().to_owned()).to_verifier();
    Ok(with_verifier(name, Vec::new(), verifier))
}

async fn hash(
    hashing: &BlockingPool,
    account: Option<&AccountRecord>,
    password: &str,
) -> Result<PasswordVerifier, AccountChangeError> {
    let prepared = Password::prepare(password.as_bytes())
        .map_err(|error| AccountChangeError::Invalid(error.to_string()))?;
    let salt = salt_of(account)?;
    let verifier = hashing.run(move || PasswordVerifier::new(&prepared, salt));
    Ok(verifier.await?)
}

pub(crate) fn new_credential(
    name: &str,
    scopes: Vec<CredentialScope>,
    verifier: &PasswordVerifier,
) -> Credential {
    with_verifier(name, scopes, verifier.to_bytes())
}

fn with_verifier(name: &str, scopes: Vec<CredentialScope>, verifier: Vec<u8>) -> Credential {
    Credential {
        name: name.to_owned(),
        scopes,
        verifier,
        // Both fields are assigned when the command is applied.
        version: 0,
        created: Timestamp::default(),
    }
}

/// Returns the salt of the account's passwords, or a new one. SCRAM sends the client a single salt,
/// so all passwords must share it. A password being replaced no longer needs its salt, but other
/// passwords may still use it.
pub(crate) fn salt_of(account: Option<&AccountRecord>) -> Result<PasswordSalt, AccountChangeError> {
    let mut passwords = account.into_iter().flat_map(|record| &record.credentials);
    let known =
        passwords.find_map(|known| PasswordVerifier::from_bytes(known.own_verifier()).ok()?.salt());
    match known {
        Some(salt) => Ok(salt),
        None => Ok(PasswordSalt::random()?),
    }
}
