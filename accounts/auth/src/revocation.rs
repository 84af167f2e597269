//! Revocation of access that is in use: open connections and event streams.
//!
//! Every node follows the directory's revocation log, which is written together with each change of an account's
//! logins. That is one read for each node and interval, however many sessions there are. For each account in the log
//! the node reads the record, and ends the sessions that it no longer allows.
//!
//! - No change is missed: a session is registered before its login is checked for the last time
//!   ([`confirm_login`](crate::confirm_login)), and a node that was cut off goes on where it stopped.
//! - Only a record ends a session. A directory that does not answer ends none.
//! - Where the log cannot say what has changed (below its feature level, or after a gap), all accounts with sessions
//!   are checked, at a bounded rate.

use std::{
    collections::{BTreeSet, HashMap},
    time::Duration,
};

use futures::{StreamExt, stream};
use mailrook_net::{SessionEndMessage, SessionEntry, SessionRegistry};
use mailrook_store_api::{
    AccountDirectory, StoreError,
    meta::{
        AccountRecord, LEVEL_REVOCATIONS, LoginAccount, MetaAnswer, MetaCommand, MetaQuery,
        MetaReply,
    },
    unexpected_reply,
};
use mailrook_types::AccountId;
use parking_lot::Mutex;
use tokio::{sync::watch, time::sleep};

use crate::{
    LoggedInUser,
    directory_reads::{READ_AHEAD, account_by_id, feature_level},
    login::needs_second_factor,
};

/// Time within which revoked access ends on every node that reaches the directory.
pub const REVOCATION_DELAY_MAX: Duration = Duration::from_secs(2);

/// Pause between two reads of the log.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Time for a revoked session to answer its current command. With the pause between reads it leaves half a second of
/// [`REVOCATION_DELAY_MAX`] for the reads.
pub const REVOKED_SESSION_TIMEOUT: Duration = Duration::from_secs(1);
/// Accounts checked in one interval without being named by the log.
const SWEEP_BATCH: usize = 100;

/// Follower of the revocation log; one for each process.
#[derive(Debug, Default)]
pub struct RevocationWatcher {
    /// Accounts with event streams, which check their own access when they are woken.
    streams: Mutex<HashMap<AccountId, watch::Sender<()>>>,
}

/// Credentials that a login with a password or token was granted on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoginGrant {
    credentials_version: u64,
    /// Name of the password; `None` for a token.
    password: Option<String>,
}

/// Progress of the watcher.
#[derive(Default)]
struct Progress {
    has_log: bool,
    /// Last entry read.
    position: Option<u64>,
    /// Accounts from the log, or whose check failed.
    due: BTreeSet<AccountId>,
    /// Accounts that a check of all has yet to reach.
    sweep: BTreeSet<AccountId>,
}

impl RevocationWatcher {
    /// Ends revoked sessions of `registry`, and wakes event streams. It never returns.
    pub async fn run(&self, directory: &dyn AccountDirectory, registry: &SessionRegistry) {
        let mut progress = Progress::default();
        loop {
            match self.read_log(&mut progress, directory, registry).await {
                Ok(()) => self.check_due(&mut progress.due, directory, registry).await,
                Err(error) => tracing::debug!(%error, "cannot read the revocation log"),
            }
            self.streams.lock().retain(|_, wake| !wake.is_closed());
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Receiver that changes whenever the account's sessions have to be checked.
    pub(crate) fn subscribe(&self, account: AccountId) -> watch::Receiver<()> {
        let mut streams = self.streams.lock();
        let wake = streams
            .entry(account)
            .or_insert_with(|| watch::Sender::new(()));
        wake.subscribe()
    }

    async fn read_log(
        &self,
        progress: &mut Progress,
        directory: &dyn AccountDirectory,
        registry: &SessionRegistry,
    ) -> Result<(), StoreError> {
        progress.has_log = progress.has_log || has_log(directory).await?;
        if progress.has_log {
            let after = progress.position;
            let log = match directory.query(MetaQuery::Revocations { after }).await? {
                MetaAnswer::Revocations(log) => log,
                other => return Err(unexpected_reply(&other)),
            };
            progress.position = Some(log.last);
            match log.accounts {
                Some(accounts) => progress.due.extend(accounts),
                None => progress.sweep = self.accounts_in_use(registry),
            }
        } else if progress.sweep.is_empty() {
            progress.sweep = self.accounts_in_use(registry);
        }
        let batch = (0..SWEEP_BATCH).map_while(|_| progress.sweep.pop_first());
        progress.due.extend(batch);
        Ok(())
    }

    fn accounts_in_use(&self, registry: &SessionRegistry) -> BTreeSet<AccountId> {
        let mut accounts = accounts_with_sessions(registry);
        accounts.extend(self.streams.lock().keys());
        accounts
    }

    /// Checks the sessions of the accounts in `due`, and leaves there those whose record could not be read.
    async fn check_due(
        &self,
        due: &mut BTreeSet<AccountId>,
        directory: &dyn AccountDirectory,
        registry: &SessionRegistry,
    ) {
        if due.is_empty() {
            return;
        }
        for account in due.iter() {
            if let Some(wake) = self.streams.lock().get(account) {
                wake.send_replace(());
            }
        }
        let accounts = &std::mem::take(due) & &accounts_with_sessions(registry);
        let mut reads = stream::iter(accounts)
            .map(|account| async move { (account, account_by_id(directory, account).await) })
            .buffer_unordered(READ_AHEAD);
        let mut records = HashMap::new();
        while let Some((account, record)) = reads.next().await {
            match record {
                Ok(record) => {
                    records.insert(account, record);
                }
                Err(error) => {
                    tracing::debug!(%error, %account, "cannot check the sessions of an account");
                    due.insert(account);
                }
            }
        }
        if !records.is_empty() {
            end_revoked(registry, &records);
        }
    }
}

fn accounts_with_sessions(registry: &SessionRegistry) -> BTreeSet<AccountId> {
    let sessions = registry.list().into_iter();
    sessions
        .filter_map(|session| session.credentials_version.and(session.account))
        .collect()
}

fn end_revoked(
    registry: &SessionRegistry,
    records: &HashMap<AccountId, Option<Box<AccountRecord>>>,
) {
    let revocation = |session: &SessionEntry| {
        let record = records.get(&session.account?)?;
        let grant = LoginGrant {
            credentials_version: session.credentials_version?,
            password: session.password.clone(),
        };
        grant.revocation(record.as_deref())
    };
    let reasons: BTreeSet<_> = registry.list().iter().filter_map(revocation).collect();
    for reason in reasons {
        let message = SessionEndMessage::parse(reason).unwrap_or_default();
        let is_revoked = |session: &SessionEntry| revocation(session) == Some(reason);
        for session in registry.end_sessions_within(REVOKED_SESSION_TIMEOUT, &message, is_revoked) {
            tracing::info!(
                session = %session.id,
                user = session.user.as_deref().unwrap_or("-"),
                protocol = session.protocol,
                client = %session.peer,
                reason,
                "session ended: access revoked"
            );
        }
    }
}

impl LoginGrant {
    /// Grant of a successful login.
    pub fn of(user: &LoggedInUser) -> LoginGrant {
        LoginGrant {
            credentials_version: user.account.record.credentials_version,
            password: user.password.as_ref().map(|password| password.name.clone()),
        }
    }

    /// Reads the account and its sender addresses again. Returns the reason instead if the access is revoked.
    ///
    /// # Errors
    /// The directory cannot be reached.
    pub async fn refresh(
        &self,
        directory: &dyn AccountDirectory,
        known: &AccountRecord,
    ) -> Result<Result<Box<LoginAccount>, SessionEndMessage>, StoreError> {
        let is_same = |account: &LoginAccount| account.record.id == known.id;
        let mut account = directory.login_account(&known.address.to_string()).await?;
        // After a rename, the old address may be another account's.
        if !account.as_deref().is_some_and(is_same)
            && let Some(renamed) = account_by_id(directory, known.id).await?
        {
            account = directory
                .login_account(&renamed.address.to_string())
                .await?;
        }
        let account = account.filter(|account| is_same(account));
        let revocation = self.revocation(account.as_ref().map(|account| &account.record));
        Ok(match (account, revocation) {
            (Some(account), None) => Ok(account),
            (_, reason) => Err(reason
                .and_then(|reason| SessionEndMessage::parse(reason).ok())
                .unwrap_or_default()),
        })
    }

    /// Text for the client if the account's record no longer allows the session.
    pub(crate) fn revocation(&self, record: Option<&AccountRecord>) -> Option<&'static str> {
        const LOG_IN_AGAIN: &str = "your login is no longer valid, log in again";
        let Some(record) = record else {
            return Some("your account was removed");
        };
        // The record may have been read before the login.
        if record.credentials_version <= self.credentials_version {
            return None;
        }
        if !record.enabled {
            return Some("your account was disabled");
        }
        // A token has no version of its own, so any change ends its session. The client comes back unasked.
        let Some(name) = &self.password else {
            return Some(LOG_IN_AGAIN);
        };
        match record.credentials.iter().find(|known| known.name == *name) {
            None => Some("your password was removed"),
            Some(password) if password.version > self.credentials_version => Some(LOG_IN_AGAIN),
            Some(password) if needs_second_factor(password) => {
                Some("this account now has a second factor: use an app password")
            }
            Some(_) => None,
        }
    }
}

/// Ends all sessions of an account on all nodes, also those in browsers. Returns false, and does nothing, below the
/// feature level of the revocation log.
///
/// # Errors
/// The directory cannot be reached.
pub async fn revoke_sessions(
    directory: &dyn AccountDirectory,
    account: AccountId,
) -> Result<bool, StoreError> {
    append_to_log(directory, MetaCommand::RevokeSessions(account)).await
}

/// Makes all nodes check the account's event streams, after browser sessions were deleted.
pub(crate) async fn recheck_sessions(
    directory: &dyn AccountDirectory,
    account: AccountId,
) -> Result<(), StoreError> {
    append_to_log(directory, MetaCommand::RecheckSessions(account)).await?;
    Ok(())
}

async fn append_to_log(
    directory: &dyn AccountDirectory,
    command: MetaCommand,
) -> Result<bool, StoreError> {
    if !has_log(directory).await? {
        return Ok(false);
    }
    match directory.command(command).await? {
        MetaReply::Account(_) | MetaReply::Done => Ok(true),
        other => Err(unexpected_reply(&other)),
    }
}

async fn has_log(directory: &dyn AccountDirectory) -> Result<bool, StoreError> {
    Ok(feature_level(directory).await? >= LEVEL_REVOCATIONS)
}
