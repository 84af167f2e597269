//! Metadata of an export that Maildir and mbox cannot represent. Later versions may add fields,
//! but must keep reading these.

use std::{collections::BTreeMap, path::Path};

use mailrook_types::{Address, MailboxName, Timestamp};
use serde::{Deserialize, Serialize};

use crate::{Folder, Problem, files};

/// List of an export's folders. It is written last, so an export without it is incomplete.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub(crate) version: u32,
    /// Folders by their path relative to the manifest.
    pub(crate) folders: BTreeMap<String, ManifestFolder>,
    pub(crate) subscriptions: Vec<MailboxName>,
    #[serde(default)]
    pub(crate) accounts: ExportedAccounts,
}

/// Accounts to which the ACLs of an export refer. Exports of version 0.3.0 and older list none.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ExportedAccounts {
    /// The exported account, whose domain `anyone` stands for.
    pub owner: Option<Address>,
    /// Opaque identities of the owner and the grantees, by lowercase address.
    pub identities: BTreeMap<Address, String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ManifestFolder {
    pub(crate) name: MailboxName,
    /// Number of messages, which lets an import detect lost or truncated files.
    #[serde(default)]
    pub(crate) messages: u64,
    #[serde(flatten)]
    pub(crate) folder: Folder,
}

impl Manifest {
    pub(crate) const FILE: &str = "mailrook-export.json";
    /// Empty file that exists until the manifest is written. No folder has such a path.
    pub(crate) const INCOMPLETE_MARKER: &str = "..incomplete";
    pub(crate) const VERSION: u32 = 1;

    /// Reads the manifest in `root`, if there is one.
    pub(crate) fn read(root: &Path) -> Result<Option<Manifest>, Problem> {
        let path = root.join(Manifest::FILE);
        let Some(json) = files::read_optional(&path)? else {
            return Ok(None);
        };
        let reason = match serde_json::from_slice::<Manifest>(&json) {
            Ok(manifest) if manifest.version == Manifest::VERSION => return Ok(Some(manifest)),
            Ok(manifest) => format!("unknown version {}", manifest.version),
            Err(error) => error.to_string(),
        };
        let remedy = "remove the file to import the mail without its special uses";
        Err(Problem::at(&path, format!("{reason}; {remedy}")))
    }
}

/// Metadata of one exported message.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct MessageDetails {
    /// INTERNALDATE in milliseconds, which survives a copy of the files.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) date: Option<Timestamp>,
    /// True if the message must be read without converting or decompressing it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) verbatim: bool,
    /// In an mbox, true if the export added a final line ending that the message lacked.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) unterminated: bool,
    /// In a Maildir, the keywords that have no flag letter in the file name.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) keywords: Vec<String>,
    /// Position of the message in the POP3 listing. Set only for messages in an mbox.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) pop3_order: Option<u32>,
}
