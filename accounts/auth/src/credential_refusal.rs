//! Refusals of credential changes that a user can act on.

use mailrook_sasl::PasswordWeakness;
use mailrook_types::Address;
use thiserror::Error;

/// Cause of a refused credential change, for which clients have their own text.
#[derive(Debug, Error)]
pub enum CredentialRefusal {
    /// The account is linked to an LDAP entry.
    #[error("your password is managed in your organization's directory (LDAP): change it there")]
    ManagedByLdap,
    /// The new password is too easy to guess.
    #[error("{0}")]
    WeakPassword(PasswordWeakness),
    /// Reauthentication failed.
    #[error("the current password is incorrect")]
    WrongPassword,
    /// The account has a password with this name.
    #[error("{0} already has a password named {1:?}: choose another name")]
    NameTaken(Address, String),
    /// The code does not match the key that is being set up.
    #[error("the code is incorrect: check the clock on your phone")]
    WrongSetupCode,
    /// The code does not match the account's second factor.
    #[error("the code is incorrect or has already been used")]
    WrongCode,
    /// Codes are throttled.
    #[error("too many incorrect codes: try again in an hour")]
    TooManyCodes,
    /// A limit of the account directory is reached, with its description.
    #[error("{0}")]
    Limit(String),
}
