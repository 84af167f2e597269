//! Data of an exported account other than its mail. Later versions may add fields, but must keep
//! reading these.

use std::{
    io::{self, Write},
    path::Path,
};

use mailrook_types::MailboxName;
use serde::{Deserialize, Serialize};

use crate::{Problem, files};

/// Scripts, contacts and group shares of an account.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AccountData {
    /// Sieve scripts.
    pub scripts: Vec<ExportedScript>,
    /// Contact cards.
    pub contacts: Vec<ExportedContact>,
    /// ACL entries for groups, which Maildir and mbox cannot represent.
    pub group_shares: Vec<GroupShare>,
}

/// Sieve script.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExportedScript {
    /// Name.
    pub name: String,
    /// True if it ran at delivery.
    pub active: bool,
    /// Source text.
    pub text: String,
}

/// Contact card.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExportedContact {
    /// Key of the card in its account.
    pub key: u64,
    /// The card as it is stored: JSContact (RFC 9553).
    pub card: String,
}

/// Rights of a group to a folder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupShare {
    /// Shared folder.
    pub folder: MailboxName,
    /// Address of the group.
    pub group: String,
    /// Rights letters (RFC 4314 §2).
    pub rights: String,
}

impl AccountData {
    pub(crate) const FILE: &str = "mailrook-account.json";

    /// Reads the file in `root`, if there is one.
    pub(crate) fn read(root: &Path) -> Result<AccountData, Problem> {
        let path = root.join(AccountData::FILE);
        match files::read_optional(&path)? {
            Some(json) => serde_json::from_slice(&json).map_err(|error| Problem::at(&path, error)),
            None => Ok(AccountData::default()),
        }
    }

    /// Writes the file into `root`, unless there is no data.
    pub(crate) fn write(&self, root: &Path) -> io::Result<()> {
        if *self == AccountData::default() {
            return Ok(());
        }
        files::create(&root.join(AccountData::FILE))?.write_all(&serde_json::to_vec_pretty(self)?)
    }
}
