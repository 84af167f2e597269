//! Read-only counterparts of the checks that the server makes during an import.

use mailrook_admin_api::AdminClient;
use mailrook_migrate_mailbox::{
    AccountMail, Folder, FolderList, ForeignMessage, Grantee, MailError, MessageOrigin, UidChoice,
};
use mailrook_types::{Rights, Uid, UidSet};

/// Fails below the feature level of imports, at which origins can be looked up.
pub(super) async fn check_level(mail: &AccountMail, list: &FolderList) -> Result<(), MailError> {
    if let Some(folder) = list.folders.first() {
        mail.find_origins(folder, vec![MessageOrigin::new(b"")]).await?;
    }
    Ok(())
}

/// Counts the messages of a batch that the folder already has: by their origin, or by UID and size.
pub(super) async fn count_present(
    mail: &AccountMail,
    folder: Option<Folder>,
    batch: &[ForeignMessage],
) -> Result<u64, MailError> {
    let Some(folder) = folder.filter(|folder| folder.messages > 0) else {
        return Ok(0);
    };
    let identify = |message: &ForeignMessage| match message.uid {
        UidChoice::Prefer(uid, origin) => (Some(uid), origin),
        UidChoice::New(origin) => (None, origin),
        UidChoice::Keep(_) => unreachable!("an import gives each message an origin"),
    };
    let (wanted, origins): (Vec<_>, Vec<_>) = batch.iter().map(identify).unzip();
    let found = mail.find_origins(&folder, origins).await?;
    // Two UIDs for each message of a batch fit into one page.
    let uids: UidSet = wanted.iter().chain(&found).flatten().copied().collect();
    if uids.is_empty() {
        return Ok(0);
    }
    let index = mail.index(&folder, uids).await?;
    let sizes = |uid: Option<Uid>| {
        let entry = &index[index.binary_search_by_key(&uid?, |entry| entry.uid).ok()?];
        Some([entry.size as usize, (entry.size + entry.crlf_growth) as usize])
    };
    let mut present = 0;
    for ((message, wanted), found) in batch.iter().zip(wanted).zip(found) {
        let is_same = sizes(wanted).is_some_and(|sizes| sizes.contains(&message.content.len()));
        present += u64::from(is_same || sizes(found).is_some());
    }
    Ok(present)
}

/// Returns the grantees that have no account, as [`AccountMail::set_acl`] would.
pub(super) async fn unknown_grantees(
    client: &AdminClient,
    entries: Vec<(Grantee, Rights)>,
) -> Result<Vec<(Grantee, String)>, MailError> {
    let mut unknown = Vec::new();
    for (grantee, _) in entries {
        let Grantee::User(user) = &grantee else {
            continue;
        };
        let mail = AccountMail::connect_to_local_copy(client.clone(), user.clone());
        match mail.fence().await {
            Ok(_) => {}
            Err(MailError::NoSuchAccount) => {
                unknown.push((grantee, "there is no such account in this cluster".to_owned()));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(unknown)
}
