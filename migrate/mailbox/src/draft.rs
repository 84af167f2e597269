//! Model of an account in memory, on which a dry run meets the store's own limits.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use mailrook_store_api::{
    DirectoryCalls,
    meta::{NewAccount, meta_command},
    shard::{MessageOrigin, UidChoice},
};
use mailrook_store_memory::MemoryCluster;
use mailrook_types::{AccountId, Address, Flags, Keyword, MailboxName, Rights, SpecialUse, Uid};

use crate::{AccountMail, Folder, FolderList, ForeignMessage, Grantee, MailError, Stores};

/// Account with the folders and subscriptions of a real one, but without its mail.
pub struct AccountDraft {
    cluster: MemoryCluster,
    mail: AccountMail,
    /// Keywords that each folder was offered, in lower case.
    keywords: HashMap<MailboxName, HashSet<String>>,
    /// Number of placeholder messages.
    messages: u64,
}

impl AccountDraft {
    /// Creates a draft with these folders. `shares` has the number of ACL entries of each.
    pub async fn new(
        owner: &Address,
        list: &FolderList,
        shares: &HashMap<String, usize>,
    ) -> Result<AccountDraft, MailError> {
        let cluster = MemoryCluster::new();
        let stores = Stores {
            mailstore: Arc::new(cluster.clone()),
            directory: Arc::new(cluster.clone()),
            tables: Arc::new(cluster.clone()),
        };
        let mail = AccountMail::open(stores, add_account(&cluster, owner).await?);
        for default in mail.folders().await?.folders {
            mail.subscribe(&default.name, false).await?;
            if !default.name.is_inbox() {
                mail.delete_folder(&default).await?;
            }
        }
        // Only the number of existing entries matters, and their grantees may be groups.
        let mut entries = Vec::new();
        for number in 0..shares.values().copied().max().unwrap_or(0) {
            let user = Address::parse(&format!("{number}@draft.invalid")).map_err(refused)?;
            add_account(&cluster, &user).await?;
            entries.push((Grantee::User(user), Rights::ALL));
        }
        for Folder { name, special_use, uid_next, .. } in &list.folders {
            let special_use = special_use.filter(|of| *of != SpecialUse::Scheduled);
            let folder = mail.open_folder(name, special_use, None).await?.folder;
            // An unused folder would be deleted when another takes its special use.
            if special_use.is_some() && *uid_next != Uid::MIN {
                mail.add_messages(&folder, vec![placeholder(0, Flags::default())]).await?;
            }
            if let Some(count) = shares.get(name.as_str()) {
                mail.set_acl(&folder, entries[..*count].to_vec()).await?;
            }
        }
        for name in &list.subscriptions {
            match mail.subscribe(name, true).await {
                // The name may be that of another user's folder.
                Err(MailError::Refused(_) | MailError::NoSuchFolder) => {}
                subscribed => subscribed?,
            }
        }
        Ok(AccountDraft { cluster, mail, keywords: HashMap::new(), messages: 0 })
    }

    /// Returns the writer of the draft's folders, subscriptions and ACLs.
    pub fn mail(&self) -> &AccountMail {
        &self.mail
    }

    /// Adds a user with whom folders can be shared. Idempotent.
    pub async fn add_user(&self, user: &Address) -> Result<(), MailError> {
        add_account(&self.cluster, user).await.map(drop)
    }

    /// True if [`AccountDraft::add_keywords`] has been called for a folder.
    pub fn knows_keywords(&self, name: &MailboxName) -> bool {
        self.keywords.contains_key(name)
    }

    /// Adds the keywords of messages to a folder, and returns those that do not fit.
    pub async fn add_keywords(
        &mut self,
        name: &MailboxName,
        messages: Vec<Flags>,
    ) -> Result<Vec<Keyword>, MailError> {
        let (known, mut batch) = (self.keywords.entry(name.clone()).or_default(), Vec::new());
        for flags in messages {
            let count = known.len();
            known.extend(flags.keywords.iter().map(|of| of.as_str().to_ascii_lowercase()));
            if known.len() > count {
                self.messages += 1;
                batch.push(placeholder(self.messages, flags));
            }
        }
        if batch.is_empty() {
            return Ok(Vec::new());
        }
        let folder = self.mail.open_folder(name, None, None).await?.folder;
        Ok(self.mail.add_messages(&folder, batch).await?.dropped_keywords)
    }
}

async fn add_account(cluster: &MemoryCluster, user: &Address) -> Result<AccountId, MailError> {
    // The domain may exist already.
    let _ = cluster.write(meta_command::add_domain(user.domain.clone())).await?;
    let new = meta_command::add_account(NewAccount {
        address: user.clone(),
        credential: None,
        quota_storage_bytes: None,
        quota_messages: None,
    });
    Ok(cluster.write(new).await?.map_err(refused)?.id)
}

fn placeholder(number: u64, flags: Flags) -> ForeignMessage {
    let uid = UidChoice::New(MessageOrigin::new(&number.to_be_bytes()));
    ForeignMessage { uid, flags, date: None, content: b"Subject: draft\r\n\r\n".to_vec() }
}

fn refused(error: impl std::fmt::Display) -> MailError {
    MailError::Refused(error.to_string())
}
