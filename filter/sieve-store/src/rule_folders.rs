//! Folder IDs in the webmail's scripts, which `web/client/src/mail/rule-script.ts` writes.
//!
//! Each rule is also a JSON comment, in which an action has a `path` and a `mailboxId`. The ID is
//! written `m7@a3`, since it means another folder in any other account. Earlier releases wrote `m7`.

use mailrook_store_api::{StoreError, shard::MailboxRef};
use mailrook_types::{AccountId, MailboxId, MailboxName};
use serde_json::Value;

use crate::SieveStore;

const HEADER: &[u8] = b"# Mailrook webmail rules";
const RULE_PREFIX: &[u8] = b"# rule: ";

/// Folder into which a rule of the webmail files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleFolder {
    /// Name when the rule was saved.
    pub path: MailboxName,
    /// ID when the rule was saved.
    pub id: MailboxId,
    /// Account in which the ID is valid, if the rule says so.
    pub account: Option<AccountId>,
}

/// Lists the folders of the enabled rules; none if the script is not the webmail's.
pub fn rule_folders(text: &[u8]) -> Vec<RuleFolder> {
    let enabled = rules(text).into_iter().filter(|rule| rule["isEnabled"] == true);
    enabled.flat_map(|rule| folders_of(&rule)).collect()
}

impl SieveStore {
    /// Removes the folder IDs that do not match their paths from a restored script. An account that
    /// is restored into another cluster may get its old ID, but with other folder IDs.
    pub(crate) async fn drop_stale_folder_ids(
        &self,
        account: AccountId,
        mut text: Vec<u8>,
    ) -> Result<Vec<u8>, StoreError> {
        let mut folders: Vec<RuleFolder> = rules(&text).iter().flat_map(folders_of).collect();
        folders.retain(|folder| folder.account.is_none_or(|of| of == account));
        for RuleFolder { path, id, account: bound } in folders {
            let status = self.mailstore.status(account, MailboxRef::Name(path)).await?;
            if status.is_none_or(|status| status.id != id) {
                let suffix = bound.map(|of| format!("@{of}")).unwrap_or_default();
                let stale = format!(r#""mailboxId":"{id}{suffix}""#);
                let edited = String::from_utf8_lossy(&text).replace(&stale, r#""mailboxId":"""#);
                text = edited.into_bytes();
            }
        }
        Ok(text)
    }
}

pub(crate) fn rules(text: &[u8]) -> Vec<Value> {
    let lines = text.strip_prefix(HEADER).unwrap_or_default().split(|byte| *byte == b'\n');
    lines.filter_map(|line| serde_json::from_slice(line.strip_prefix(RULE_PREFIX)?).ok()).collect()
}

fn folders_of(rule: &Value) -> Vec<RuleFolder> {
    let folder = |action: &Value| {
        let mut ids = action["mailboxId"].as_str()?.split('@');
        Some(RuleFolder {
            path: MailboxName::parse(action["path"].as_str()?).ok()?,
            id: MailboxId::parse(ids.next()?)?,
            account: ids.next().and_then(AccountId::parse),
        })
    };
    let actions = rule["actions"].as_array().into_iter().flatten();
    actions.filter_map(folder).collect()
}
