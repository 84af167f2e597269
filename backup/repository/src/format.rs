//! The `format` file, which marks a directory as a repository and lists its encryption keys.
//!
//! ```text
//! Mailrook backups, format 1
//! repository 8f14e45fceea167a5a36dedd4bea2543
//! signed-by <key that verifies signatures, in hex>
//! keys <fingerprints of recipients> <age file for these, in base64>
//! signature <of all lines above, in hex>
//! ```
//!
//! An embedded age file holds the [`ReaderSecrets`]. Creating it requires the public backup key,
//! which is not stored in the repository. An attacker with access to the bucket therefore cannot
//! substitute their own signing key for the cluster's.

use base64::{Engine, engine::general_purpose::STANDARD};
use serde::{Deserialize, Serialize};

use crate::{
    BackupError, Identity, Recipient, RepositoryId, RepositorySecrets, age,
    secrets::{ObjectNames, Verifier},
    signed,
};

/// Name of the format file.
pub(crate) const FORMAT_FILE: &str = "format";
/// Redundant copy of the format file, because no backup can be read without that file.
pub(crate) const FORMAT_COPY_FILE: &str = "format-copy";
/// Version of the repository's format.
const VERSION: u32 = 1;
const TITLE: &str = "Mailrook backups, format ";

/// Parsed contents of the format file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Format {
    pub(crate) repository: RepositoryId,
    pub(crate) verifier: Verifier,
    keys: Vec<KeyLine>,
}

/// One set of keys that backups have been encrypted for.
#[derive(Clone, Debug, PartialEq, Eq)]
struct KeyLine {
    fingerprints: String,
    sealed: Vec<u8>,
}

/// Secrets needed to read a repository. A reader can trust them, because writing them requires the
/// public backup key.
#[derive(Serialize, Deserialize)]
struct ReaderSecrets {
    repository: RepositoryId,
    verifier: Verifier,
    naming_key: [u8; 32],
}

mailrook_kv::wire_format!(ReaderSecrets, "reader's secrets");

impl Format {
    /// Creates the contents of the format file for a new repository.
    pub(crate) fn new(secrets: &RepositorySecrets) -> Result<Format, BackupError> {
        Ok(Format {
            repository: RepositoryId(age::random()?),
            verifier: secrets.signer().verifier(),
            keys: Vec::new(),
        })
    }

    /// Adds the keys of `recipients`. Returns false if they are already present.
    pub(crate) fn add_keys(&mut self, recipients: &[Recipient], names: &ObjectNames) -> bool {
        let mut fingerprints: Vec<String> = recipients.iter().map(Recipient::fingerprint).collect();
        fingerprints.sort();
        let fingerprints = fingerprints.join(",");
        if self.keys.iter().any(|line| line.fingerprints == fingerprints) {
            return false;
        }
        let secrets = ReaderSecrets {
            repository: self.repository,
            verifier: self.verifier,
            naming_key: names.to_bytes(),
        };
        self.keys
            .push(KeyLine { fingerprints, sealed: age::encrypt(recipients, &secrets.encode()) });
        true
    }

    /// Serializes and signs the format file.
    pub(crate) fn to_text(&self, secrets: &RepositorySecrets) -> String {
        let mut text = format!(
            "{TITLE}{VERSION}\nrepository {}\nsigned-by {}\n",
            self.repository,
            hex::encode(self.verifier.0)
        );
        for line in &self.keys {
            let sealed = STANDARD.encode(&line.sealed);
            text += &format!("keys {} {sealed}\n", line.fingerprints);
        }
        let signer = secrets.signer();
        let signed = signed::sign(&signer, self.repository, FORMAT_FILE, text.clone().into());
        let signature = hex::encode(&signed[text.len()..]);
        text + &format!("signature {signature}\n")
    }

    /// Parses the format file.
    pub(crate) fn parse(target: &str, file: &[u8]) -> Result<Format, BackupError> {
        let foreign = || BackupError::Foreign {
            target: target.to_owned(),
            reason: "its \"format\" file does not belong to a Mailrook backup repository"
                .to_owned(),
        };
        let damaged = || BackupError::Damaged {
            target: target.to_owned(),
            name: FORMAT_FILE.to_owned(),
            reason: "invalid line or signature".to_owned(),
        };
        let text = std::str::from_utf8(file).map_err(|_| foreign())?;
        let (title, rest) = text.split_once('\n').ok_or_else(foreign)?;
        let found = title.strip_prefix(TITLE).ok_or_else(foreign)?;
        let found: u32 = found.parse().map_err(|_| foreign())?;
        if found > VERSION {
            return Err(BackupError::TooNew { target: target.to_owned(), found, known: VERSION });
        }
        let (mut repository, mut verifier, mut signature) = (None, None, None);
        let mut keys = Vec::new();
        for line in rest.lines() {
            match line.split_once(' ').ok_or_else(damaged)? {
                ("repository", id) => repository = Some(from_hex(id).ok_or_else(damaged)?),
                ("signed-by", key) => verifier = Some(from_hex(key).ok_or_else(damaged)?),
                ("keys", line) => {
                    let (fingerprints, sealed) = line.split_once(' ').ok_or_else(damaged)?;
                    keys.push(KeyLine {
                        fingerprints: fingerprints.to_owned(),
                        sealed: STANDARD.decode(sealed).map_err(|_| damaged())?,
                    });
                }
                ("signature", hex) => signature = Some(from_hex::<64>(hex).ok_or_else(damaged)?),
                _ => return Err(damaged()),
            }
        }
        let format = Format {
            repository: RepositoryId(repository.ok_or_else(damaged)?),
            verifier: Verifier(verifier.ok_or_else(damaged)?),
            keys,
        };
        let mut signed = text
            .split_inclusive('\n')
            .filter(|line| !line.starts_with("signature "))
            .collect::<String>()
            .into_bytes();
        signed.extend_from_slice(&signature.ok_or_else(damaged)?);
        signed::verified(&format.verifier, format.repository, FORMAT_FILE, &signed)
            .ok_or_else(damaged)?;
        Ok(format)
    }

    /// Fingerprints of the key sets that `identity` cannot decrypt.
    pub(crate) fn other_keys(&self, identity: &Identity) -> Vec<&str> {
        let others =
            (self.keys.iter()).filter(|line| age::decrypt(identity, &line.sealed).is_err());
        others.map(|line| &*line.fingerprints).collect()
    }

    /// Decrypts the keys that derive object IDs: one for each key set in the repository that
    /// `identity` can decrypt.
    pub(crate) fn unlock(
        &self,
        target: &str,
        identity: &Identity,
    ) -> Result<Vec<ObjectNames>, BackupError> {
        let mut names = Vec::new();
        for line in &self.keys {
            let Ok(opened) = age::decrypt(identity, &line.sealed) else {
                continue;
            };
            let secrets = ReaderSecrets::decode(&opened).ok().filter(|secrets| {
                secrets.repository == self.repository && secrets.verifier == self.verifier
            });
            let secrets = secrets.ok_or_else(|| BackupError::Damaged {
                target: target.to_owned(),
                name: FORMAT_FILE.to_owned(),
                reason: "its signing key was replaced: do not trust these backups".to_owned(),
            })?;
            names.push(ObjectNames::from_bytes(secrets.naming_key));
        }
        if names.is_empty() {
            let wanted: Vec<&str> = self.keys.iter().map(|line| &*line.fingerprints).collect();
            return Err(BackupError::WrongKey {
                target: target.to_owned(),
                wanted: wanted.join(" or "),
                found: identity.fingerprints().join(", "),
            });
        }
        Ok(names)
    }
}

fn from_hex<const N: usize>(text: &str) -> Option<[u8; N]> {
    let mut bytes = [0; N];
    hex::decode_to_slice(text, &mut bytes).ok()?;
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn made() -> (RepositorySecrets, Identity, Format) {
        let secrets = RepositorySecrets::generate().unwrap();
        let identity = Identity::generate().unwrap();
        let mut format = Format::new(&secrets).unwrap();
        let recipients = [identity.recipient()];
        assert!(format.add_keys(&recipients, &secrets.object_names(&recipients)));
        assert!(!format.add_keys(&recipients, &secrets.object_names(&recipients)));
        (secrets, identity, format)
    }

    #[test]
    fn it_is_read_as_written_and_opens_for_its_key() {
        let (secrets, identity, format) = made();
        let text = format.to_text(&secrets);
        assert_eq!(Format::parse("t", text.as_bytes()).unwrap(), format);
        assert_eq!(format.unlock("t", &identity).unwrap().len(), 1);
        let other = Identity::generate().unwrap();
        assert!(matches!(format.unlock("t", &other), Err(BackupError::WrongKey { .. })));
        assert!(!text.contains(&identity.recipient().to_string()));
    }

    #[test]
    fn another_signing_key_is_noticed() {
        let (_, identity, format) = made();
        let thief = RepositorySecrets::generate().unwrap();
        let forged = Format { verifier: thief.signer().verifier(), ..format };
        let forged = Format::parse("t", forged.to_text(&thief).as_bytes()).unwrap();
        let error = forged.unlock("t", &identity).unwrap_err().to_string();
        assert!(error.contains("do not trust"), "{error}");
    }

    #[test]
    fn other_files_and_versions_are_told() {
        let (secrets, _, format) = made();
        let text = format.to_text(&secrets);
        let newer = text.replace("format 1", "format 2");
        for (file, part) in [
            ("", "does not belong to a Mailrook"),
            ("hello\n", "does not belong to a Mailrook"),
            (&newer, "install a newer Mailrook"),
            (&text[..text.len() - 9], "is damaged"),
            (&text.replace("repository ", "repository 00"), "is damaged"),
        ] {
            let error = Format::parse("t", file.as_bytes()).unwrap_err().to_string();
            assert!(error.contains(part), "{file:?}: {error}");
        }
    }
}
