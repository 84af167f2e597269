//! Passwords that came from another mail server.
//!
//! They are stored as [`Credential::verifier`], in versions that follow those of our own verifiers:
//!
//! ```text
//! 3 {SCHEME}hash          an imported hash
//! 4 <back end>[ <login>]  a password that only the back end knows
//! 5 <our verifier>        a password that was imported in plaintext, or was one of the above
//! ```
//!
//! The first login turns versions 3 and 4 into version 5
//! ([`MetaCommand::ReplaceVerifier`](crate::MetaCommand::ReplaceVerifier)). All three are
//! *inherited*: while the account lives at a back end, they follow password changes there. A
//! password that was set here does not.

use crate::{Credential, ExternalHome};

/// Feature level from which inherited passwords are stored.
pub const LEVEL_FOREIGN_PASSWORDS: u32 = 13;

const INHERITED: &[u8] = b"5 ";

/// Password that can be checked only against the plaintext, and thus not by SCRAM.
#[derive(Clone, PartialEq, Eq)]
pub enum ForeignPassword {
    /// Imported hash, opaque here.
    Hash(String),
    /// Account at a back end, which checks the password. An account without passwords gets this one
    /// when its home becomes a back end, and keeps it when it moves here.
    AtBackend(ExternalHome),
}

impl ForeignPassword {
    /// Returns the stored form.
    pub fn to_verifier(&self) -> Vec<u8> {
        let text = match self {
            ForeignPassword::Hash(hash) => format!("3 {hash}"),
            ForeignPassword::AtBackend(ExternalHome { backend, login }) => match login {
                Some(login) => format!("4 {backend} {login}"),
                None => format!("4 {backend}"),
            },
        };
        text.into_bytes()
    }
}

/// Marks a verifier of ours as that of an inherited password.
pub fn inherited_verifier(verifier: &[u8]) -> Vec<u8> {
    [INHERITED, verifier].concat()
}

impl Credential {
    /// Returns the foreign password; `None` if the verifier is one of ours.
    pub fn foreign(&self) -> Option<ForeignPassword> {
        match std::str::from_utf8(&self.verifier).ok()?.split_once(' ')? {
            ("3", hash) => Some(ForeignPassword::Hash(hash.to_owned())),
            ("4", home) => {
                let mut fields = home.splitn(2, ' ').map(str::to_owned);
                Some(ForeignPassword::AtBackend(ExternalHome {
                    backend: fields.next()?,
                    login: fields.next(),
                }))
            }
            _ => None,
        }
    }

    /// True if the password came from another server.
    pub fn is_inherited(&self) -> bool {
        self.verifier.starts_with(INHERITED) || self.foreign().is_some()
    }

    /// The verifier without the mark of an inherited password.
    pub fn own_verifier(&self) -> &[u8] {
        let inherited = self.verifier.strip_prefix(INHERITED);
        inherited.unwrap_or(&self.verifier)
    }
}
