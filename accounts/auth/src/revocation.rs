//! Revokes the access of open connections and event streams.
//!
//! Every node polls the directory's revocation log, which is written together with each change to
//! an account's credentials. This costs one read per node and interval, regardless of the number of
//! sessions. For each account in the log, the node reads the account record and terminates the
//! sessions that it no longer allows.
//!
//! - No change is missed: a session is registered before the final check of its login
//!   ([`confirm_login`](crate::confirm_login)), and a node that was partitioned resumes from its
//!   last position.
//! - Sessions are terminated only based on an account record, never because the directory is
//!   unavailable.
//! - After a gap in the log, all accounts with sessions are checked, at a limited rate.

use std::{
    collections::{BTreeSet, HashMap},
    time::Duration,
};

use futures::{StreamExt, future::BoxFuture, stream};
use mailrook_directory::domain_controls::is_suspended;
use mailrook_net::{SessionEndMessage, SessionEntry, SessionRegistry};
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls, StoreError,
    meta::{AccountRecord, LoginAccount, MetaCommandCall, meta_command, meta_query},
};
use mailrook_types::AccountId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::{sync::watch, time::sleep};

use crate::{
    LoggedInUser, MasterGrant, accountless_sessions, directory_reads::READ_AHEAD,
    login::needs_second_factor,
};

/// Maximum time for a revocation to take effect on every node that can reach the directory.
pub const REVOCATION_DELAY_MAX: Duration = Duration::from_secs(2);

/// Polling interval of the revocation log.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Time for a revoked session to finish its current command. Together with the polling interval,
/// this leaves half a second of [`REVOCATION_DELAY_MAX`] for the reads.
pub const REVOKED_SESSION_TIMEOUT: Duration = Duration::from_secs(1);
/// Number of accounts checked per interval during a full sweep.
const SWEEP_BATCH: usize = 100;

/// Watches the revocation log; one per process.
#[derive(Debug, Default)]
pub struct RevocationWatcher {
    /// Accounts with event streams, which check their own access when they are woken.
    streams: Mutex<HashMap<AccountId, watch::Sender<()>>>,
}

/// Credentials that a password or token login used, kept to detect their revocation. This type is
/// persisted as part of a [`StoredLogin`](crate::StoredLogin).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoginGrant {
    credentials_version: u64,
    /// Name of the password; `None` for a token.
    pub(crate) password: Option<String>,
}

/// Position of the revocation watcher in the log, and the accounts that it still has to check.
#[derive(Default)]
struct Progress {
    /// Position of the last revocation log entry read.
    position: Option<u64>,
    /// Accounts to check: those named in the revocation log, and those whose last check failed.
    due: BTreeSet<AccountId>,
    /// Accounts that the current full sweep has not checked yet.
    sweep: BTreeSet<AccountId>,
    /// True if the last check of sessions whose users have no account failed.
    has_missed_accountless: bool,
}

impl RevocationWatcher {
    /// Terminates revoked sessions in `registry` and wakes event streams. Never returns.
    pub fn run<'a>(
        &'a self,
        directory: &'a dyn AccountDirectory,
        registry: &'a SessionRegistry,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let mut progress = Progress::default();
            loop {
                match self.read_log(&mut progress, directory, registry).await {
                    Ok(()) => self.check_due(&mut progress.due, directory, registry).await,
                    Err(error) => tracing::debug!(%error, "cannot read the revocation log"),
                }
                self.streams.lock().retain(|_, wake| !wake.is_closed());
                sleep(POLL_INTERVAL).await;
            }
        })
    }

    /// Returns a receiver that is notified whenever the account's sessions must be rechecked.
    pub(crate) fn subscribe(&self, account: AccountId) -> watch::Receiver<()> {
        let mut streams = self.streams.lock();
        let wake = streams.entry(account).or_insert_with(|| watch::Sender::new(()));
        wake.subscribe()
    }

    async fn read_log(
        &self,
        progress: &mut Progress,
        directory: &dyn AccountDirectory,
        registry: &SessionRegistry,
    ) -> Result<(), StoreError> {
        let after = progress.position;
        let log = directory.read(meta_query::revocations(after)).await?;
        progress.position = Some(log.last);
        let changed = log.accounts.clone().filter(|_| !progress.has_missed_accountless);
        let checked = accountless_sessions::end_outdated(changed, directory, registry).await;
        progress.has_missed_accountless = checked.is_err();
        match log.accounts {
            Some(accounts) => progress.due.extend(accounts),
            None => progress.sweep = self.accounts_in_use(registry),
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

    /// Checks the sessions of the accounts in `due`. Accounts whose record could not be read remain
    /// in `due`.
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
            .map(|account| async move { (account, read_standing(directory, account).await) })
            .buffer_unordered(READ_AHEAD);
        let (mut records, mut suspended) = (HashMap::new(), BTreeSet::new());
        while let Some((account, record)) = reads.next().await {
            match record {
                Ok((record, is_suspended)) => {
                    records.insert(account, record);
                    suspended.extend(is_suspended.then_some(account));
                }
                Err(error) => {
                    tracing::debug!(%error, %account, "cannot revalidate the sessions of an account");
                    due.insert(account);
                }
            }
        }
        if !records.is_empty() {
            end_revoked(registry, &records, &suspended);
        }
    }
}

/// Reads an account's record, and true if its domain is suspended.
async fn read_standing(
    directory: &dyn AccountDirectory,
    account: AccountId,
) -> Result<(Option<Box<AccountRecord>>, bool), StoreError> {
    let Some(record) = directory.account_by_id(account).await? else {
        return Ok((None, false));
    };
    let suspended = is_suspended(directory, &record.address.domain).await?;
    Ok((Some(record), suspended))
}

fn accounts_with_sessions(registry: &SessionRegistry) -> BTreeSet<AccountId> {
    let sessions = registry.list().into_iter();
    sessions
        .flat_map(|session| {
            let master = session.master.map(|(account, _)| account);
            [session.credentials_version.and(session.account), master]
        })
        .flatten()
        .collect()
}

fn end_revoked(
    registry: &SessionRegistry,
    records: &HashMap<AccountId, Option<Box<AccountRecord>>>,
    suspended: &BTreeSet<AccountId>,
) {
    let revocation = |session: &SessionEntry| {
        let master = session.master.map(|(account, _)| account);
        let user = session.credentials_version.and(session.account);
        if [user, master].iter().flatten().any(|account| suspended.contains(account)) {
            return Some("your domain is suspended");
        }
        if let Some((account, credentials_version)) = session.master
            && let Some(record) = records.get(&account)
        {
            let grant = MasterGrant { account, credentials_version };
            if grant.is_revoked(record.as_deref()) {
                return Some("the master's login is no longer valid, log in again");
            }
        }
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
    /// Captures the credentials that a successful login used.
    pub fn of(user: &LoggedInUser) -> LoginGrant {
        LoginGrant {
            credentials_version: user.account.record.credentials_version,
            password: user.password.as_ref().map(|password| password.name.clone()),
        }
    }

    /// Re-reads the account and its sender addresses. If access has been revoked, returns the
    /// reason instead.
    ///
    /// # Errors
    /// Fails if the directory is unavailable.
    pub async fn refresh(
        &self,
        directory: &dyn AccountDirectory,
        known: &AccountRecord,
    ) -> Result<Result<Box<LoginAccount>, SessionEndMessage>, StoreError> {
        let is_same = |account: &LoginAccount| account.record.id == known.id;
        let mut account = directory.login_account(&known.address.to_string()).await?;
        // After a rename, the old address may belong to another account.
        if !account.as_deref().is_some_and(is_same)
            && let Some(renamed) = directory.account_by_id(known.id).await?
        {
            account = directory.login_account(&renamed.address.to_string()).await?;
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

    /// Returns the message for the client if the account record no longer allows the session.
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
        // A token has no version of its own, so any credential change terminates its session. The
        // client reconnects without user interaction.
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

/// Terminates all sessions of an account on all nodes, including browser sessions.
///
/// # Errors
/// Fails if the directory is unavailable.
pub async fn revoke_sessions(
    directory: &dyn AccountDirectory,
    account: AccountId,
) -> Result<(), StoreError> {
    append_to_log(directory, meta_command::revoke_sessions(account)).await
}

/// Makes all nodes recheck the account's event streams after browser sessions have been deleted.
pub(crate) async fn recheck_sessions(
    directory: &dyn AccountDirectory,
    account: AccountId,
) -> Result<(), StoreError> {
    append_to_log(directory, meta_command::recheck_sessions(account)).await
}

async fn append_to_log(
    directory: &dyn AccountDirectory,
    call: MetaCommandCall<Option<Box<AccountRecord>>>,
) -> Result<(), StoreError> {
    let written = directory.write(call).await?;
    written.map(drop).map_err(|refusal| StoreError::Internal(refusal.to_string()))
}
