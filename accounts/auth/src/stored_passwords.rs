//! Stored form of new passwords.

use mailrook_net::BlockingPool;
use mailrook_sasl::{Password, PasswordSalt, PasswordVerifier, is_password_hash};
use mailrook_store_api::meta::{AccountRecord, Credential, CredentialScope};
use mailrook_types::Timestamp;

use crate::AccountChangeError;

/// Hashes a password that somebody has chosen, for `account` if that exists.
///
/// # Errors
/// It is no password, or a hash of one, or too many are being hashed.
pub async fn hash_password(
    hashing: &BlockingPool,
    account: Option<&AccountRecord>,
    name: &str,
    scopes: Vec<CredentialScope>,
    password: &str,
) -> Result<Credential, AccountChangeError> {
    if is_password_hash(password) {
        let text =
            "this is a password hash, and hashes cannot be imported: give the password itself";
        return Err(AccountChangeError::Invalid(text.to_owned()));
    }
    let prepared = Password::prepare(password.as_bytes())
        .map_err(|error| AccountChangeError::Invalid(error.to_string()))?;
    let salt = salt_of(account)?;
    let verifier = hashing.run(move || PasswordVerifier::new(&prepared, salt));
    Ok(new_credential(name, scopes, &verifier.await?))
}

pub(crate) fn new_credential(
    name: &str,
    scopes: Vec<CredentialScope>,
    verifier: &PasswordVerifier,
) -> Credential {
    Credential {
        name: name.to_owned(),
        scopes,
        verifier: verifier.to_bytes(),
        // Both are given when the command is applied.
        version: 0,
        created: Timestamp::default(),
    }
}

/// Salt of the account's passwords, or a new one: SCRAM tells a client one for all. A password that is replaced needs
/// its salt no more, but the others may have the same.
pub(crate) fn salt_of(account: Option<&AccountRecord>) -> Result<PasswordSalt, AccountChangeError> {
    let mut passwords = account.into_iter().flat_map(|record| &record.credentials);
    let known =
        passwords.find_map(|known| PasswordVerifier::from_bytes(&known.verifier).ok()?.salt());
    match known {
        Some(salt) => Ok(salt),
        None => Ok(PasswordSalt::random()?),
    }
}
