//! Export to another IMAP server.
//!
//! The destination assigns its own UIDs, so each attempt at a folder first reads what is there, and
//! appends only the messages whose content is missing. That makes it safe to repeat an attempt after
//! a broken connection.

use std::{
    collections::{BTreeMap, HashMap},
    fs,
    io::{self, BufRead, IsTerminal, Read},
};

use mailrook_admin_cli::CliError;
use mailrook_imap_client::{
    ClientError, Endpoint, FetchItems, ImapClient, InternalDate, ListEntry, Login, Namespace,
    NewMessage, Security, Trust, all_uids,
};
use mailrook_migrate_formats::Problem;
use mailrook_migrate_mailbox::{
    AccountMail, Folder, FolderList, MailError, NameEncoding, StoredMessage, foreign_name,
};
use mailrook_types::{MailboxName, Uid};

use super::{
    ExportArguments,
    pages::{Pages, message_problem},
    shares::{added_readers, revoke_inherited, warn_of_groups},
};
use crate::{
    location::ImapUrl,
    report::{Report, fatal},
};

/// Maximum consecutive attempts at a folder that make no progress.
const FRUITLESS_ATTEMPTS_MAX: u32 = 3;

/// Maximum bytes read for a password, in case the wrong input is piped in.
const PASSWORD_BYTES_MAX: u64 = 4096;

struct Remote {
    endpoint: Endpoint,
    login: Login,
    client: ImapClient,
    namespace: Namespace,
    existing: Vec<ListEntry>,
    /// True if mail may go to folders that have additional readers.
    allows_shared: bool,
}

/// Export state of a folder, kept across attempts.
#[derive(Default)]
struct Progress {
    copied: u64,
    /// Messages that the last attempt found at the destination or appended.
    arrived: u64,
    failures: BTreeMap<Uid, String>,
    /// True after a lost connection: messages are then appended one at a time, to identify a
    /// message that makes the server disconnect.
    appends_singly: bool,
}

enum Failure {
    Here(MailError),
    There(ClientError),
}

pub(super) async fn export(
    mail: &AccountMail,
    arguments: &ExportArguments,
    account: &FolderList,
    url: &ImapUrl,
    report: &mut Report,
) -> Result<(), CliError> {
    let user = url.user.clone().unwrap_or_else(|| arguments.address.to_string());
    let endpoint = endpoint(url, arguments)?;
    let password = read_password(&user, arguments.password_stdin)?;
    let failed = |error: ClientError| match error.is_temporary() {
        true => CliError::Unreachable(format!("{endpoint}: {error}")),
        false => CliError::Refused(format!("{endpoint}: {error}")),
    };
    let mut remote =
        Remote::open(endpoint.clone(), Login::password(user, password)).await.map_err(failed)?;
    remote.allows_shared = arguments.allow_shared;
    for folder in &account.folders {
        let warned = warn_of_groups(mail, folder, report).await;
        (report.isolate(&folder.name, warned)).map_err(|error| fatal(&arguments.address, error))?;
        let name = remote.name(&folder.name, account, report);
        let mut progress = Progress::default();
        let result = remote.export_folder(mail, folder, &name, &mut progress).await;
        let counts = report.folder(&folder.name);
        counts.copied = progress.copied;
        counts.present = progress.arrived.saturating_sub(progress.copied);
        for (uid, reason) in progress.failures {
            report.fail_message(&folder.name, message_problem(folder, uid, &reason));
        }
        match result {
            Ok(()) if mail.acl(folder).await.is_ok_and(|acl| !acl.is_empty()) => {
                report.warn(Problem::new(
                    &folder.name,
                    "the folder's ACL is not exported; share the folder again at the destination",
                ));
            }
            Ok(()) => {}
            Err(Failure::Here(error)) => {
                report
                    .isolate(&folder.name, Err(error))
                    .map_err(|error| fatal(&arguments.address, error))?;
            }
            Err(Failure::There(error)) => report.fail(Problem::new(&folder.name, error)),
        }
        remote.reconnect().await.map_err(failed)?;
    }
    for name in &account.subscriptions {
        let foreign = remote.name(name, account, report);
        if let Err(error) = remote.client.subscribe(&foreign).await {
            report.warn(Problem::new(name, format!("cannot subscribe: {error}")));
        }
    }
    remote.client.logout().await;
    Ok(())
}

impl Remote {
    async fn open(endpoint: Endpoint, login: Login) -> Result<Remote, ClientError> {
        let mut client = connect(&endpoint, &login).await?;
        let personal = client.namespaces().await?.personal.into_iter().next();
        let existing = client.list().await?;
        let delimiter = existing.iter().find_map(|entry| entry.delimiter);
        let mut namespace = personal.unwrap_or(Namespace { prefix: Vec::new(), delimiter });
        namespace.delimiter = namespace.delimiter.or(delimiter);
        Ok(Remote { endpoint, login, client, namespace, existing, allows_shared: false })
    }

    /// Connects again if the connection is lost.
    async fn reconnect(&mut self) -> Result<(), ClientError> {
        if !self.client.is_usable() {
            self.client = connect(&self.endpoint, &self.login).await?;
        }
        Ok(())
    }

    /// Returns a folder's name at the destination: the name of the destination's folder with the
    /// same special use, or else the local name.
    fn name(&self, name: &MailboxName, account: &FolderList, report: &mut Report) -> Vec<u8> {
        let folder = account.folders.iter().find(|folder| folder.name == *name);
        if let Some(special_use) = folder.and_then(|folder| folder.special_use)
            && let Some(entry) =
                self.existing.iter().find(|entry| entry.has_attribute(special_use.attribute()))
        {
            return entry.name.clone();
        }
        let Namespace { prefix, delimiter } = &self.namespace;
        if let Some(delimiter) = delimiter.map(char::from)
            && delimiter != MailboxName::SEPARATOR
            && name.as_str().contains(delimiter)
        {
            report.warn(Problem::new(
                name,
                format!("`{delimiter}` is the destination's hierarchy delimiter, and was replaced with `_`"),
            ));
        }
        foreign_name(name, prefix, *delimiter, NameEncoding::ModifiedUtf7)
    }

    async fn export_folder(
        &mut self,
        mail: &AccountMail,
        folder: &Folder,
        name: &[u8],
        progress: &mut Progress,
    ) -> Result<(), Failure> {
        let mut fruitless_attempts = 0;
        loop {
            let before = (progress.copied, progress.failures.len());
            let error = match self.attempt(mail, folder, name, progress).await {
                Err(Failure::There(error)) if error.is_temporary() => error,
                result => return result,
            };
            let is_stuck = before == (progress.copied, progress.failures.len());
            fruitless_attempts = if is_stuck { fruitless_attempts + 1 } else { 0 };
            match error {
                _ if fruitless_attempts == FRUITLESS_ATTEMPTS_MAX => {
                    return Err(Failure::There(error));
                }
                ClientError::Throttled { wait, .. } => tokio::time::sleep(wait).await,
                _ => progress.appends_singly = true,
            }
        }
    }

    async fn attempt(
        &mut self,
        mail: &AccountMail,
        folder: &Folder,
        name: &[u8],
        progress: &mut Progress,
    ) -> Result<(), Failure> {
        self.reconnect().await.map_err(Failure::There)?;
        let mut present = self.read_digests(folder, name).await.map_err(Failure::There)?;
        let mut pages = Pages::new(mail, folder).await.map_err(Failure::Here)?;
        let mut is_checked = self.allows_shared;
        progress.arrived = 0;
        while let Some(page) = pages.next().await.map_err(Failure::Here)? {
            let mut missing = Vec::new();
            for mut message in page {
                message.encode_binary_parts();
                let uid = message.entry.uid;
                if let Some(damage) = message.damage {
                    progress.failures.insert(uid, damage);
                } else if let Some(count) =
                    present.get_mut(&digest(&message.content)).filter(|count| **count > 0)
                {
                    *count -= 1;
                    progress.arrived += 1;
                    // The server may have stored it just before the connection broke.
                    progress.copied += u64::from(progress.failures.remove(&uid).is_some());
                } else if !progress.failures.contains_key(&uid) {
                    missing.push(message);
                }
            }
            if !is_checked && !missing.is_empty() {
                self.check_readers(mail, folder, name).await?;
                is_checked = true;
            }
            for batch in missing.chunks(if progress.appends_singly { 1 } else { usize::MAX }) {
                self.append(name, batch, progress).await.map_err(Failure::There)?;
            }
        }
        Ok(())
    }

    /// Fails if the folder has readers at the destination that it lacks here.
    async fn check_readers(
        &mut self,
        mail: &AccountMail,
        folder: &Folder,
        name: &[u8],
    ) -> Result<(), Failure> {
        let here = mail.acl(folder).await.map_err(Failure::Here)?;
        let problem = match self.client.acl(name).await {
            Ok(there) => {
                let readers = added_readers(&there, &here, self.login.user());
                if readers.is_empty() {
                    return Ok(());
                }
                format!("the folder is shared with {}", readers.join(", "))
            }
            Err(error) if error.is_temporary() => return Err(Failure::There(error)),
            Err(error) => format!("the folder's ACL cannot be read ({error})"),
        };
        Err(Failure::Here(MailError::Refused(format!(
            "at the destination, {problem}: change its rights there, or add --allow-shared"
        ))))
    }

    /// Creates the folder if it is missing, and counts its messages by content.
    async fn read_digests(
        &mut self,
        folder: &Folder,
        name: &[u8],
    ) -> Result<HashMap<blake3::Hash, u32>, ClientError> {
        let exists = self.existing.iter().any(|entry| entry.name == name && entry.is_selectable());
        let mut created = Ok(());
        if !exists && !folder.name.is_inbox() {
            created = self.client.create(name, folder.special_use.map(|of| of.attribute())).await;
            // `check_readers` finds the rights that the server refuses to revoke.
            if created.is_ok()
                && let Err(error) =
                    revoke_inherited(&mut self.client, name, self.login.user()).await
                && error.is_temporary()
            {
                return Err(error);
            }
        }
        // CREATE also fails if an earlier attempt has created the folder.
        let selected =
            self.client.examine(name).await.map_err(|error| created.err().unwrap_or(error))?;
        let mut digests = HashMap::new();
        if selected.messages > 0 {
            let items = FetchItems { body: true, ..FetchItems::UID };
            let mut fetch = self.client.fetch(&all_uids(), items).await?;
            while let Some(message) = fetch.next().await? {
                *digests.entry(digest(&message.body.unwrap_or_default())).or_default() += 1;
            }
        }
        self.client.unselect().await?;
        Ok(digests)
    }

    async fn append(
        &mut self,
        name: &[u8],
        batch: &[StoredMessage],
        progress: &mut Progress,
    ) -> Result<(), ClientError> {
        let names = |message: &StoredMessage| -> Vec<String> {
            let flags = &message.entry.flags;
            let keywords = flags.keywords.iter().map(|keyword| keyword.as_str());
            flags.system.names().map(str::to_owned).chain(keywords.map(str::to_owned)).collect()
        };
        let flags: Vec<_> = batch.iter().map(names).collect();
        let messages = batch.iter().zip(&flags).map(|(message, flags)| NewMessage {
            body: &message.content,
            flags,
            date: Some(InternalDate { time: message.entry.internal_date, zone_minutes: 0 }),
        });
        let results =
            match (self.client.append_all(name, &messages.collect::<Vec<_>>()).await, batch) {
                (Ok(results), _) => results,
                (Err(ClientError::Temporary(why)), [only]) if progress.appends_singly => {
                    progress.failures.insert(only.entry.uid, why.clone());
                    return Err(ClientError::Temporary(why));
                }
                (Err(error), _) => return Err(error),
            };
        let mut throttled = Ok(());
        for (message, result) in batch.iter().zip(results) {
            match result {
                Ok(_) => {
                    (progress.copied, progress.arrived) =
                        (progress.copied + 1, progress.arrived + 1)
                }
                Err(error @ ClientError::Throttled { .. }) => throttled = Err(error),
                Err(error) => drop(progress.failures.insert(message.entry.uid, error.to_string())),
            }
        }
        throttled
    }
}

async fn connect(endpoint: &Endpoint, login: &Login) -> Result<ImapClient, ClientError> {
    let mut client = ImapClient::connect(endpoint).await?;
    client.login(login).await?;
    Ok(client)
}

/// Digest of a message without the bytes that servers change: CR in line endings, and NUL, which
/// Dovecot serves as 0x80.
fn digest(content: &[u8]) -> blake3::Hash {
    let kept = content.iter().copied().filter(|byte| !matches!(byte, b'\r' | 0 | 0x80));
    blake3::hash(&kept.collect::<Vec<u8>>())
}

fn endpoint(url: &ImapUrl, arguments: &ExportArguments) -> Result<Endpoint, CliError> {
    let trust = match &arguments.ca_file {
        None => Trust::system(),
        Some(path) => {
            let pem = fs::read(path).map_err(|error| error.to_string());
            let trust = pem.and_then(|pem| Trust::from_pem(&pem));
            trust.map_err(|why| {
                CliError::Refused(format!("cannot read {}: {why}", path.display()))
            })?
        }
    };
    let security = match url.has_implicit_tls {
        true => Security::Tls(trust),
        false => Security::StartTls(trust),
    };
    Ok(Endpoint::new(&url.host, url.port, security))
}

fn read_password(user: &str, from_stdin: bool) -> Result<String, CliError> {
    let read = if from_stdin {
        let lines = io::stdin().lock().take(PASSWORD_BYTES_MAX).lines().next();
        lines.unwrap_or_else(|| Err(io::Error::other("the input is empty")))
    } else if io::stdin().is_terminal() {
        rpassword::prompt_password(format!("Password of {user} at the destination: "))
    } else {
        let text = "a password is required: use --password-stdin, or run the command on a terminal to be prompted";
        return Err(CliError::Usage(text.to_owned()));
    };
    read.map_err(|error| CliError::Refused(format!("cannot read the password: {error}")))
}
