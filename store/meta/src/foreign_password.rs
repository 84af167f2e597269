//! Passwords that came from another mail server, or that an LDAP server checks.
//!
//! They are stored as [`Credential::verifier`], in versions that follow those of our own verifiers:
//!
//! ```text
//! 3 {SCHEME}hash          an imported hash
//! 4 <back end>[ <login>]  a password that only the back end knows
//! 5 <our verifier>        a password that was imported in plaintext, or was one of the above
//! 6 <entry ID>            the password of an LDAP entry
//! ```
//!
//! The first login turns versions 3 and 4 into version 5
//! ([`MetaCommand::ReplaceVerifier`](crate::MetaCommand::ReplaceVerifier)). All three are
//! *inherited*: while the account's mail is on an external back end, they track password changes on
//! that back end. A password that was set on this cluster does not.
//!
//! Version 6 is not inherited. It links the account to its entry, and no other password replaces
//! it: an account is unlinked by removing this password.

use mailrook_types::Timestamp;

use crate::{AccountRecord, Credential, ExternalHome};

/// Name of an account's first password.
pub(crate) const MAIN: &str = "main";

const INHERITED: &[u8] = b"5 ";
const LDAP: &[u8] = b"6 ";

/// Password that can be checked only against the plaintext, and thus not by SCRAM.
#[derive(Clone, PartialEq, Eq)]
pub enum ForeignPassword {
    /// Imported hash, opaque to this crate.
    Hash(String),
    /// Account on an external back end, which checks the password. An account without passwords
    /// gets this kind when it is assigned to a back end, and keeps it when it migrates to this
    /// cluster.
    AtBackend(ExternalHome),
    /// Stable ID of the LDAP entry that the account is synced from. A bind checks the password.
    Ldap(String),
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
            ForeignPassword::Ldap(id) => format!("6 {id}"),
        };
        text.into_bytes()
    }
}

/// Marks one of Mailrook's own verifiers as inherited.
pub fn inherited_verifier(verifier: &[u8]) -> Vec<u8> {
    [INHERITED, verifier].concat()
}

impl AccountRecord {
    /// Returns the stable ID of the LDAP entry that the account is synced from; `None` for a local
    /// account.
    pub fn ldap_id(&self) -> Option<String> {
        let mut passwords = self.credentials.iter();
        passwords.find_map(Credential::ldap_id).map(str::to_owned)
    }
}

impl Credential {
    /// Creates the main password of an account that is synced from the LDAP entry `id`.
    pub fn ldap(id: &str) -> Credential {
        Credential {
            name: MAIN.to_owned(),
            scopes: Vec::new(),
            verifier: ForeignPassword::Ldap(id.to_owned()).to_verifier(),
            // Both fields are assigned when the command is applied.
            version: 0,
            created: Timestamp::default(),
        }
    }

    /// Returns the stable ID of the LDAP entry whose password this is.
    pub fn ldap_id(&self) -> Option<&str> {
        std::str::from_utf8(self.verifier.strip_prefix(LDAP)?).ok()
    }

    /// Returns the foreign password; `None` if the verifier is in Mailrook's own format.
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
            ("6", id) => Some(ForeignPassword::Ldap(id.to_owned())),
            _ => None,
        }
    }

    /// True if the password came from another mail server.
    pub fn is_inherited(&self) -> bool {
        self.verifier.starts_with(INHERITED) || self.foreign().is_some() && self.ldap_id().is_none()
    }

    /// The verifier without its "inherited" marker.
    pub fn own_verifier(&self) -> &[u8] {
        let inherited = self.verifier.strip_prefix(INHERITED);
        inherited.unwrap_or(&self.verifier)
    }
}
