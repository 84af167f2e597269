//! Dry runs, which write to a draft of the account, and look up which messages it already has.

use std::collections::HashMap;

use mailrook_admin_api::{AdminClient, AdminClientError, AdminRequest};
use mailrook_migrate_mailbox::{
    AccountDraft, AccountMail, Folder, FolderList, ForeignMessage, Grantee, MailError, UidChoice,
};
use mailrook_types::{Address, Flags, Keyword, MailboxName, Rights, Uid, UidSet};

use super::Import;

/// Returns the flags of the messages that an import would add to the folder. It recognises a message
/// by its origin, or by UID and size.
pub(super) async fn find_missing(
    mail: &AccountMail,
    folder: Option<&Folder>,
    batch: &[ForeignMessage],
) -> Result<Vec<Flags>, MailError> {
    let all = || batch.iter().map(|message| message.flags.clone()).collect();
    let Some(folder) = folder.filter(|folder| folder.uid_next != Uid::MIN) else {
        return Ok(all());
    };
    let identify = |message: &ForeignMessage| match message.uid {
        UidChoice::Prefer(uid, origin) => (Some(uid), origin),
        UidChoice::New(origin) => (None, origin),
        UidChoice::Once(uid, origin) => (uid, origin),
        UidChoice::Keep(_) => unreachable!("an import gives each message an origin"),
    };
    let (wanted, origins): (Vec<_>, Vec<_>) = batch.iter().map(identify).unzip();
    let found = mail.find_origins(folder, origins).await?;
    // Two UIDs for each message of a batch fit into one page.
    let uids: UidSet = wanted.iter().chain(&found).flatten().copied().collect();
    if uids.is_empty() {
        return Ok(all());
    }
    let index = mail.index(folder, uids).await?;
    let sizes = |uid: Option<Uid>| {
        let entry = &index[index.binary_search_by_key(&uid?, |entry| entry.uid).ok()?];
        Some([entry.size as usize, (entry.size + entry.crlf_growth) as usize])
    };
    let mut missing = Vec::new();
    for ((message, wanted), found) in batch.iter().zip(wanted).zip(found) {
        let is_same = sizes(wanted).is_some_and(|sizes| sizes.contains(&message.content.len()));
        let is_known = match message.uid {
            UidChoice::Once(..) => found.is_some(),
            _ => sizes(found).is_some(),
        };
        if !is_same && !is_known {
            missing.push(message.flags.clone());
        }
    }
    Ok(missing)
}

/// Creates a draft of the account as it is before the import.
pub(super) async fn draft(
    client: &AdminClient,
    owner: &Address,
    list: &FolderList,
) -> Result<AccountDraft, MailError> {
    let shares = match client.send(AdminRequest::mailbox_shares(owner.clone(), None)).await {
        // There are too many to list.
        Err(AdminClientError::Refused(_)) => Vec::new(),
        listed => listed?,
    };
    let mut counts = HashMap::new();
    for share in shares.into_iter().filter(|share| !share.is_whole_account()) {
        *counts.entry(share.mailbox).or_default() += 1;
    }
    AccountDraft::new(owner, list, &counts).await
}

impl Import<'_> {
    /// Returns the account that gets the folders, subscriptions and shares: in a dry run, the draft.
    pub(super) fn writer(&self) -> &AccountMail {
        self.draft.as_ref().map_or(&self.mail, AccountDraft::mail)
    }

    /// Adds those grantees to the draft, if any, who have an account in the cluster.
    pub(super) async fn draft_grantees(&self, acl: &[(Grantee, Rights)]) -> Result<(), MailError> {
        for (grantee, _) in acl {
            let (Some(draft), Grantee::User(user)) = (&self.draft, grantee) else {
                continue;
            };
            let mail = AccountMail::connect_to_local_copy(self.client.clone(), user.clone());
            match mail.fence().await {
                Ok(_) => draft.add_user(user).await?,
                Err(MailError::NoSuchAccount) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Adds the keywords of new messages to the draft, if any, and returns those that do not fit.
    pub(super) async fn draft_keywords(
        &mut self,
        name: &MailboxName,
        existing: Option<&Folder>,
        messages: Vec<Flags>,
    ) -> Result<Vec<Keyword>, MailError> {
        let has_keywords = messages.iter().any(|flags| !flags.keywords.is_empty());
        let Some(draft) = self.draft.as_mut().filter(|_| has_keywords) else {
            return Ok(Vec::new());
        };
        if let Some(folder) = existing.filter(|_| !draft.knows_keywords(name)) {
            let mut left = self.mail.uids(folder).await?;
            while !left.is_empty() {
                let page = self.mail.index(folder, left.clone()).await?;
                let Some(last) = page.last() else { break };
                left = left.difference(&UidSet::from_range(Uid::MIN..=last.uid));
                draft.add_keywords(name, page.into_iter().map(|of| of.flags).collect()).await?;
            }
        }
        draft.add_keywords(name, messages).await
    }
}
