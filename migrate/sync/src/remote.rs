//! The connection to the old server: reconnecting, and waiting when it throttles.

use std::{sync::Arc, time::Duration};

use futures::future::BoxFuture;
use mailrook_imap_client::{
    ClientError, Endpoint, ImapClient, Login, MailboxStatus, Pop3Client, SieveClient,
};
use mailrook_types::{MailboxName, ModSeq, Uid, UidSet, UidValidity};

use crate::{Exceptions, SyncError, error::Fault, names::LocalUser, providers::MailSearch};

/// Longest throttling pause that an operation waits for. A longer one should not occupy a worker.
const PAUSE_MAX: Duration = Duration::from_secs(300);

/// Maximum number of throttling pauses for one command.
const PAUSES_MAX: u32 = 10;

/// Maximum attempts to list a folder whose messages are being expunged meanwhile.
const LISTINGS_MAX: u32 = 3;

/// Result of logging in to one service of the old server.
pub type Connecting<'a, T> = BoxFuture<'a, Result<T, ClientError>>;

/// The account on the old server. Each call returns a new, logged-in client.
pub trait OldServer: Send + Sync + 'static {
    /// Logs in by IMAP.
    fn imap(&self) -> Connecting<'_, ImapClient>;

    /// Logs in by POP3, for the UIDLs; `None` if the server has no such endpoint.
    fn pop3(&self) -> Connecting<'_, Option<Pop3Client>>;

    /// Logs in by ManageSieve; `None` if the server has no such endpoint.
    fn managesieve(&self) -> Connecting<'_, Option<SieveClient>>;
}

/// [`OldServer`] with fixed endpoints and one login for all of them.
#[derive(Clone, Debug)]
pub struct OldServerEndpoints {
    /// IMAP endpoint.
    pub imap: Endpoint,
    /// POP3 endpoint.
    pub pop3: Option<Endpoint>,
    /// ManageSieve endpoint.
    pub managesieve: Option<Endpoint>,
    /// Credentials.
    pub login: Login,
}

impl OldServer for OldServerEndpoints {
    fn imap(&self) -> Connecting<'_, ImapClient> {
        Box::pin(async move {
            let mut client = ImapClient::connect(&self.imap).await?;
            client.login(&self.login).await?;
            Ok(client)
        })
    }

    fn pop3(&self) -> Connecting<'_, Option<Pop3Client>> {
        Box::pin(async move {
            let Some(endpoint) = &self.pop3 else {
                return Ok(None);
            };
            let mut client = Pop3Client::connect(endpoint).await?;
            // Otherwise Courier serves a notice in place of a header with 8-bit characters.
            client.enable_utf8().await?;
            client.login(&self.login).await?;
            Ok(Some(client))
        })
    }

    fn managesieve(&self) -> Connecting<'_, Option<SieveClient>> {
        Box::pin(async move {
            let Some(endpoint) = &self.managesieve else {
                return Ok(None);
            };
            let mut client = SieveClient::connect(endpoint).await?;
            client.login(&self.login).await?;
            Ok(Some(client))
        })
    }
}

/// Runs a command, retrying while the server throttles it. With `once`, a lost connection is a
/// failure; otherwise the command must be idempotent, and is repeated on a new connection.
macro_rules! imap {
    (once $remote:expr, $client:ident => $command:expr) => {
        $crate::remote::imap!(@ 0, $remote, $client => $command)
    };
    (@ $repeats:expr, $remote:expr, $client:ident => $command:expr) => {{
        let mut attempts = $crate::remote::Attempts::new($repeats);
        loop {
            let result = match $remote.client().await {
                Ok($client) => $command.await,
                Err(fault) => break Err(fault),
            };
            let error = match result {
                Ok(value) => break Ok(value),
                Err(error) => error,
            };
            if let Err(fault) = attempts.retry(error).await {
                break Err(fault);
            }
        }
    }};
    ($remote:expr, $client:ident => $command:expr) => {
        $crate::remote::imap!(@ 1, $remote, $client => $command)
    };
}

pub(crate) use imap;

/// Remaining attempts of one command.
pub(crate) struct Attempts {
    repeats: u32,
    pauses: u32,
}

impl Attempts {
    pub fn new(repeats: u32) -> Attempts {
        let pauses = PAUSES_MAX;
        Attempts { repeats, pauses }
    }

    /// Returns `Ok`, after any requested pause, if the command should be sent again.
    pub async fn retry(&mut self, error: ClientError) -> Result<(), Fault> {
        match error {
            ClientError::Throttled { wait, .. } if wait <= PAUSE_MAX && self.pauses > 0 => {
                self.pauses -= 1;
                tokio::time::sleep(wait).await;
                Ok(())
            }
            ClientError::Throttled { .. } => Err(Fault::Fatal(error.into())),
            ClientError::Temporary(_) | ClientError::InvalidCertificate(_) if self.repeats > 0 => {
                self.repeats -= 1;
                Ok(())
            }
            _ => Err(Fault::Remote(error)),
        }
    }
}

/// Connections of one account.
pub(crate) struct Remote {
    pub server: Arc<dyn OldServer>,
    pub exceptions: Exceptions,
    pub mail_search: MailSearch,
    /// Local names of the folders that are copied already, which the namespaces do not change.
    pub copied_names: Vec<MailboxName>,
    /// ManageSieve connection, kept between passes so that the final delta needs no login.
    pub sieve: Option<SieveClient>,
    /// Local account, as of the start of the operation.
    pub local_user: Option<LocalUser>,
    /// Refusal of the POP3 login. Servers delay such a reply by seconds, so the final delta must
    /// not try again.
    pop3_refusal: Option<ClientError>,
    client: Option<ImapClient>,
    /// Folder to open again after reconnecting.
    open: Option<(Vec<u8>, Access, UidValidity)>,
}

/// Mode in which a folder is opened.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    Write,
}

/// Messages of a folder on the old server.
pub(crate) struct Listing {
    pub validity: UidValidity,
    /// Every message with a lower UID is in `uids`, or expunged.
    pub uid_next: Uid,
    pub uids: UidSet,
    pub modseq: Option<ModSeq>,
}

impl Remote {
    pub fn new(server: Arc<dyn OldServer>, exceptions: Exceptions) -> Remote {
        Remote {
            server,
            exceptions,
            mail_search: MailSearch::default(),
            copied_names: Vec::new(),
            sieve: None,
            local_user: None,
            pop3_refusal: None,
            client: None,
            open: None,
        }
    }

    /// Returns a usable client, with the folder of the last [`Remote::open`] selected.
    pub async fn client(&mut self) -> Result<&mut ImapClient, Fault> {
        if let Some(client) = self.client.take().filter(ImapClient::is_usable) {
            return Ok(self.client.insert(client));
        }
        let mut attempts = Attempts::new(0);
        let mut client = loop {
            match self.server.imap().await {
                Ok(client) => break client,
                Err(error) => attempts.retry(error).await.map_err(SyncError::from)?,
            }
        };
        if let Some((name, access, validity)) = &self.open {
            let selected = loop {
                match access.select(&mut client, name).await {
                    Ok(selected) => break selected,
                    Err(error) => attempts.retry(error).await?,
                }
            };
            if selected.uid_validity != *validity {
                return Err(validity_changed());
            }
        }
        Ok(self.client.insert(client))
    }

    /// Logs in by POP3, unless that was refused before.
    pub async fn pop3(&mut self) -> Result<Option<Pop3Client>, ClientError> {
        if let Some(refusal) = &self.pop3_refusal {
            return Err(refusal.clone());
        }
        let result = self.server.pop3().await;
        if let Err(refusal @ ClientError::LoginRefused(_)) = &result {
            self.pop3_refusal = Some(refusal.clone());
        }
        result
    }

    pub fn is_connected(&self) -> bool {
        self.client.as_ref().is_some_and(ImapClient::is_usable)
    }

    /// Opens a folder and lists its messages. Fails rather than return an incomplete list, from
    /// which the caller would conclude that messages were expunged.
    pub async fn open(&mut self, name: &[u8], access: Access) -> Result<Listing, Fault> {
        let mut counts = (0, 0);
        for _ in 0..LISTINGS_MAX {
            self.open = None;
            let selected = imap!(self, client => access.select(client, name))?;
            self.open = Some((name.to_vec(), access, selected.uid_validity));
            let uids = match selected.messages {
                0 => UidSet::new(),
                _ => imap!(self, client => client.uids())?,
            };
            counts = (uids.len(), u64::from(selected.messages));
            if counts.0 >= counts.1 {
                let after_last = uids.last().map(|last| last.next().unwrap_or(Uid::MAX));
                return Ok(Listing {
                    validity: selected.uid_validity,
                    uid_next: selected.uid_next.max(after_last).unwrap_or(Uid::MIN),
                    uids,
                    modseq: selected.highest_modseq,
                });
            }
        }
        let (listed, total) = counts;
        let reason = format!("the old server lists only {listed} of its {total} messages");
        Err(Fault::Item(reason))
    }

    /// Closes the open folder, for which STATUS may be stale (RFC 9051 §6.3.11).
    pub async fn close(&mut self) -> Result<(), Fault> {
        self.open = None;
        imap!(self, client => client.unselect())
    }

    /// Returns the status of one folder.
    pub async fn status(&mut self, name: &[u8]) -> Result<MailboxStatus, Fault> {
        self.close().await?;
        imap!(self, client => client.status(name))
    }

    /// Returns the status of each folder; `None` where that fails. Opening the folder then either
    /// succeeds or gives the reason.
    pub async fn statuses(
        &mut self,
        names: &[&[u8]],
    ) -> Result<Vec<Option<MailboxStatus>>, SyncError> {
        self.close().await?;
        let mut statuses = match imap!(self, client => client.statuses(names)) {
            Ok(statuses) => statuses.into_iter().map(Result::ok).collect(),
            // One damaged folder can crash the session.
            Err(fault) => fault.into_reason().map(|_| vec![None; names.len()])?,
        };
        for (name, status) in names.iter().zip(&mut statuses) {
            if status.is_none() {
                *status = match self.status(name).await {
                    Ok(status) => Some(status),
                    Err(fault) => fault.into_reason().map(|_| None)?,
                };
            }
        }
        Ok(statuses)
    }

    pub async fn disconnect(&mut self) {
        self.open = None;
        if let Some(client) = self.client.take() {
            client.logout().await;
        }
        if let Some(client) = self.sieve.take() {
            client.logout().await;
        }
    }
}

impl Access {
    async fn select(
        self,
        client: &mut ImapClient,
        name: &[u8],
    ) -> Result<mailrook_imap_client::SelectedMailbox, ClientError> {
        match self {
            Access::Read => client.examine(name).await,
            Access::Write => client.select(name).await,
        }
    }
}

pub(crate) fn validity_changed() -> Fault {
    Fault::Item(
        "the folder's UIDVALIDITY changed on the old server during the operation".to_owned(),
    )
}
