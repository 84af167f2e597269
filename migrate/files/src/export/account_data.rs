//! Export of an account's scripts, contacts and group shares. A failure is only a warning, because it
//! loses no mail.

use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_admin_api::{AdminClient, AdminRequest, ScriptOwner};
use mailrook_migrate_formats::{AccountData, ExportedContact, ExportedScript, GroupShare, Problem};
use mailrook_migrate_mailbox::{AccountMail, FolderList, MailError};
use mailrook_types::Address;

use crate::report::Report;

pub(super) async fn read(
    client: &AdminClient,
    mail: &AccountMail,
    address: &Address,
    account: &FolderList,
    report: &mut Report,
) -> AccountData {
    let mut warn = |what: &str, error: MailError| {
        report.warn(Problem::new(address, format!("cannot export the {what}: {error}")));
    };
    let scripts = scripts(client, address).await.map_err(|error| warn("Sieve scripts", error));
    let contacts = contacts(mail).await.map_err(|error| warn("contacts", error));
    let shares = group_shares(mail, account).await.map_err(|error| warn("group shares", error));
    AccountData {
        scripts: scripts.unwrap_or_default(),
        contacts: contacts.unwrap_or_default(),
        group_shares: shares.unwrap_or_default(),
    }
}

async fn scripts(
    client: &AdminClient,
    address: &Address,
) -> Result<Vec<ExportedScript>, MailError> {
    let (owner, mut scripts) = (ScriptOwner::Account(address.clone()), Vec::new());
    for info in client.send(AdminRequest::sieve_list(owner.clone())).await? {
        let encoded =
            client.send(AdminRequest::sieve_get(owner.clone(), info.name.clone())).await?;
        let bytes =
            STANDARD.decode(encoded).map_err(|error| MailError::Refused(error.to_string()))?;
        let text = String::from_utf8_lossy(&bytes).into_owned();
        scripts.push(ExportedScript { name: info.name, active: info.active, text });
    }
    Ok(scripts)
}

async fn contacts(mail: &AccountMail) -> Result<Vec<ExportedContact>, MailError> {
    let (mut contacts, mut next) = (Vec::new(), Some(0));
    while let Some(since) = next {
        let page = mail.contacts(since).await?;
        next = page.next;
        let cards = page.cards.into_iter();
        contacts.extend(cards.map(|card| ExportedContact { key: card.id.key, card: card.content }));
    }
    Ok(contacts)
}

async fn group_shares(
    mail: &AccountMail,
    account: &FolderList,
) -> Result<Vec<GroupShare>, MailError> {
    let mut shares = Vec::new();
    for folder in &account.folders {
        for (group, rights) in mail.shares(folder).await?.groups {
            let (group, rights) = (group.to_string(), rights.to_string());
            shares.push(GroupShare { folder: folder.name.clone(), group, rights });
        }
    }
    Ok(shares)
}
