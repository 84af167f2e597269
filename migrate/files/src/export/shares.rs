//! Shares in an export: the ACL that files get, and the readers at an IMAP server (RFC 4314).

use mailrook_imap_client::{self as imap, ClientError, ImapClient};
use mailrook_migrate_formats::{AclEntry, ExportedAccounts, Problem};
use mailrook_migrate_mailbox::{AccountMail, Folder, FolderShares, Grantee, MailError};
use mailrook_types::Rights;

use crate::report::Report;

/// Returns the ACL to write, and records the identities of its users.
pub(super) async fn exported_acl(
    mail: &AccountMail,
    folder: &Folder,
    accounts: &mut ExportedAccounts,
) -> Result<Vec<AclEntry>, MailError> {
    let mut entries = Vec::new();
    for (grantee, rights) in mail.acl(folder).await? {
        if let Grantee::User(user) = &grantee {
            for address in accounts.owner.iter().chain([user]) {
                let address = address.to_lowercase();
                if accounts.identities.contains_key(&address) {
                    continue;
                }
                let identity = mail.identify(&address).await?;
                accounts.identities.extend(identity.map(|it| (address, it)));
            }
        }
        let (grantee, rights) = (grantee.to_string(), rights.to_string());
        entries.push(AclEntry { grantee, rights });
    }
    Ok(entries)
}

pub(super) async fn warn_of_groups(
    mail: &AccountMail,
    folder: &Folder,
    report: &mut Report,
) -> Result<(), MailError> {
    let FolderShares { groups, .. } = mail.shares(folder).await?;
    for (group, _) in groups {
        let reason = format!("the share with the group {group} is not exported");
        report.warn(Problem::new(&folder.name, reason));
    }
    Ok(())
}

/// Revokes the read access that a new folder has inherited (RFC 4314 §4), as far as the server allows.
pub(super) async fn revoke_inherited(
    client: &mut ImapClient,
    name: &[u8],
    login: &str,
) -> Result<(), ClientError> {
    let acl = client.acl(name).await?;
    // Without an entry of its own, the user would lose the folder too.
    if acl.iter().any(|entry| is_owner(entry, &acl, login)) {
        for reader in added_readers(&acl, &[], login) {
            client.set_acl(name, &reader, "").await?;
        }
    }
    Ok(())
}

/// Lists the identifiers that can read a folder `there`, but not `here`. Groups and `anyone` are
/// other people at another server.
pub(super) fn added_readers(
    there: &[imap::AclEntry],
    here: &[(Grantee, Rights)],
    login: &str,
) -> Vec<String> {
    let reads_here = |identifier: &str| {
        here.iter().any(|(grantee, rights)| {
            rights.exposes_mail()
                && *grantee != Grantee::Anyone
                && grantee.to_string().eq_ignore_ascii_case(identifier)
        })
    };
    // Dovecot's global entries (`#`) and Courier's administrators are the server's own policy.
    let added = there.iter().filter(|entry| {
        entry.rights.contains(['r', 'a'])
            && !entry.identifier.starts_with(['-', '#'])
            && entry.identifier != "administrators"
            && !is_owner(entry, there, login)
            && !reads_here(&entry.identifier)
    });
    added.map(|entry| entry.identifier.clone()).collect()
}

fn is_owner(entry: &imap::AclEntry, acl: &[imap::AclEntry], login: &str) -> bool {
    // A master logs in as `user*master`, and servers add or omit their default domain.
    let user = login.split('*').next().unwrap_or(login).to_lowercase();
    let identifier = entry.identifier.to_lowercase();
    let extends = |long: &str, short: &str| long.split('@').next() == Some(short);
    let has_exact = (acl.iter()).any(|of| of.identifier.to_lowercase() == user);
    // The login name may be unrelated to the identifier, but the owner always has rights.
    let is_sole = acl.len() == 1 && entry.rights.contains('a') && identifier != "anyone";
    identifier == "owner"
        || identifier == user
        || is_sole
        || !has_exact && (extends(&identifier, &user) || extends(&user, &identifier))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use mailrook_admin_api::AdminClient;
    use mailrook_types::{Address, MailboxId, MailboxName, ModSeq, Uid, UidValidity};
    use tokio::{
        io::{self, AsyncReadExt, AsyncWriteExt},
        net::UnixListener,
    };

    use super::*;

    #[tokio::test]
    async fn refusal_to_list_group_shares_fails_the_export() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("admin.sock");
        let listener = UnixListener::bind(&socket).unwrap();
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await?;
            stream.read_u8().await?;
            let reply = "HTTP/1.1 403 Forbidden\r\ncontent-length: 14\r\n\r\n{\"error\":\"no\"}";
            stream.write_all(reply.as_bytes()).await?;
            io::copy(&mut stream, &mut io::sink()).await
        });
        let user = Address::parse("ann@a.test").unwrap();
        let mail = AccountMail::connect(AdminClient::new(&socket), user);
        let folder = Folder {
            id: MailboxId(1),
            name: MailboxName::inbox(),
            special_use: None,
            uid_validity: UidValidity::new(1).unwrap(),
            uid_next: Uid::MIN,
            highest_modseq: ModSeq(1),
            messages: 0,
            size_bytes: 0,
        };
        let result = warn_of_groups(&mail, &folder, &mut Report::default()).await;
        assert_matches!(result, Err(MailError::Refused(_)));
    }

    #[test]
    fn readers_at_the_destination_are_compared_with_those_here() {
        let bob = Grantee::User(Address::parse("bob@a.test").unwrap());
        let here = [(bob, Rights::READ), (Grantee::Anyone, Rights::READ)];
        for (login, there, added) in [
            ("ann@a.test", "ann=lra anyone=p Bob@a.test=lr -cy=r", ""),
            ("ann*root", "ann@a.test=lra anyone=lr", "anyone"),
            ("ann", "ann=lra ann@b.test=lr", "ann@b.test"),
            ("ann", "owner=lra administrators=lra $staff=a", "$staff"),
            ("u17", "ann@a.test=lra", ""),
        ] {
            let there = Vec::from_iter(there.split(' ').map(|entry| {
                let (identifier, rights) = entry.split_once('=').unwrap();
                let (identifier, rights) = (identifier.to_owned(), rights.to_owned());
                imap::AclEntry { identifier, rights }
            }));
            assert_eq!(added_readers(&there, &here, login).join(" "), added);
        }
    }
}
