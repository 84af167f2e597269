//! One LDAP server: its health state, and its connections for logins.
//!
//! Connections come in pairs. One stays bound as the service account and only searches; the other
//! only carries users' binds. No search therefore ever runs with a user's rights.

use std::{sync::Arc, time::Duration};

use mailrook_config::LdapUrl;
use mailrook_types::Timestamp;
use parking_lot::Mutex;
use tokio::{sync::Semaphore, task::JoinHandle, time::Instant};
use tracing::{info, warn};

use crate::{
    BindVerdict, EntryId, Snapshot,
    connection::{Connection, within},
    connector::Connector,
    entry::Entry,
    reply::{self, Failure, FailureKind},
    schema::{Schema, disabling_attribute},
    snapshot,
};

/// Maximum concurrent logins, and therefore connection pairs; slapd's default number of threads.
pub(crate) const LOGINS_MAX: usize = 16;

/// Maximum idle time after which a connection pair is still reused. Firewalls silently drop idle
/// connections, some after four minutes.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// Timeout for one page of a snapshot, as a multiple of `timeout`. A server may scan its whole
/// database to fill a page.
const PAGE_TIMEOUT_FACTOR: u32 = 12;

/// One LDAP server with its health state and connections.
pub(crate) struct Server {
    pub url: LdapUrl,
    pub schema: Arc<Schema>,
    pub connector: Arc<Connector>,
    logins: Semaphore,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Idle connection pairs, the most recently used last.
    idle: Vec<Pair>,
    /// Time and cause of the last failure; `None` while the server works.
    down: Option<(Instant, String)>,
    /// True while a background health check of the server is running.
    is_rechecking: bool,
}

struct Pair {
    search: Connection,
    bind: Option<Connection>,
    used: Instant,
}

impl Server {
    pub fn new(url: LdapUrl, schema: Arc<Schema>, connector: Arc<Connector>) -> Server {
        Server {
            url,
            schema,
            connector,
            logins: Semaphore::new(LOGINS_MAX),
            state: Mutex::default(),
        }
    }

    /// True unless the server has failed and no request has succeeded since.
    pub fn is_up(&self) -> bool {
        self.state.lock().down.is_none()
    }

    /// Checks a password, with at most one bind. Fails at once if the server is down.
    pub async fn authenticate(&self, id: &EntryId, password: &str) -> Result<BindVerdict, Failure> {
        let timeout = self.schema.config.timeout.0;
        self.fail_if_down()?;
        let Ok(Ok(_permit)) = tokio::time::timeout(timeout, self.logins.acquire()).await else {
            let text = "too many logins are waiting for the server";
            return Err(Failure::new(FailureKind::Request, text));
        };
        // The logins ahead may have found the server dead.
        self.fail_if_down()?;
        let verdict = within(timeout, self.search_and_bind(id, password)).await;
        match &verdict {
            Err(failure) if failure.kind != FailureKind::Request => self.mark_down(failure),
            _ => {}
        }
        verdict
    }

    /// Reads all users and groups over a dedicated connection.
    pub async fn snapshot(&self) -> Result<Snapshot, Failure> {
        let mut connection = self.check().await?;
        let timeout = self.schema.config.timeout.0 * PAGE_TIMEOUT_FACTOR;
        Ok(Snapshot {
            server: self.url.to_string(),
            ..snapshot::read(&mut connection, &self.schema, timeout).await?
        })
    }

    /// Connects, binds and reads the base entry, and records whether that works.
    pub async fn check(&self) -> Result<Connection, Failure> {
        let checked = within(self.schema.config.timeout.0, async {
            let mut connection = self.connector.open_as_service(&self.url).await?;
            connection.lookup(&self.schema.base_entry()).await?;
            Ok(connection)
        });
        let checked = checked.await;
        match &checked {
            Ok(_) if self.state.lock().down.take().is_some() => {
                info!(server = %self.url, "the LDAP server is available again");
            }
            Ok(_) => {}
            Err(failure) => self.mark_down(failure),
        }
        checked
    }

    /// Starts a background health check if the last failure is at least `after` old and none is
    /// running.
    pub fn recheck(self: &Arc<Self>, after: Duration) -> Option<JoinHandle<()>> {
        let mut state = self.state.lock();
        let (failed, _) = state.down.as_ref()?;
        if failed.elapsed() < after || state.is_rechecking {
            return None;
        }
        state.is_rechecking = true;
        drop(state);
        let server = Arc::clone(self);
        Some(tokio::spawn(async move {
            drop(server.check().await);
            server.state.lock().is_rechecking = false;
        }))
    }

    fn fail_if_down(&self) -> Result<(), Failure> {
        match &self.state.lock().down {
            Some((_, cause)) => Err(Failure::server(cause.as_str())),
            None => Ok(()),
        }
    }

    fn mark_down(&self, failure: &Failure) {
        let mut state = self.state.lock();
        state.idle.clear();
        let before = state.down.replace((Instant::now(), failure.text.clone()));
        if before.is_none() {
            warn!(server = %self.url, error = %failure.text, "the LDAP server is unavailable");
        }
    }

    async fn search_and_bind(&self, id: &EntryId, password: &str) -> Result<BindVerdict, Failure> {
        let (mut pair, found) = self.search(id).await?;
        let verdict = match found {
            Ok(entry) => {
                let mut connection = match pair.bind.take().filter(Connection::is_open) {
                    Some(connection) => connection,
                    None => self.connector.open(&self.url).await?,
                };
                // Never repeated: the server may have counted a wrong password already.
                let result = connection.bind(&entry.dn, password).await?;
                pair.bind = Some(connection);
                reply::verdict(&result)?
            }
            Err(refusal) => refusal,
        };
        pair.used = Instant::now();
        self.state.lock().idle.push(pair);
        Ok(verdict)
    }

    /// Searches for a user over an idle connection pair, or over a new pair if none is still open.
    async fn search(&self, id: &EntryId) -> Result<(Pair, Result<Entry, BindVerdict>), Failure> {
        if let Some(mut pair) = self.take_idle() {
            match find_user(&mut pair.search, &self.schema, id).await {
                Err(failure) if failure.kind == FailureKind::Disconnected => {}
                found => return Ok((pair, found?)),
            }
        }
        let mut pair = Pair {
            search: self.connector.open_as_service(&self.url).await?,
            bind: None,
            used: Instant::now(),
        };
        let found = find_user(&mut pair.search, &self.schema, id).await?;
        Ok((pair, found))
    }

    fn take_idle(&self) -> Option<Pair> {
        let idle = &mut self.state.lock().idle;
        idle.retain(|pair| pair.used.elapsed() < IDLE_MAX && pair.search.is_open());
        idle.pop()
    }
}

/// Returns the entry to bind as, or the reason to refuse the user without a bind.
pub(crate) async fn find_user(
    connection: &mut Connection,
    schema: &Schema,
    id: &EntryId,
) -> Result<Result<Entry, BindVerdict>, Failure> {
    let by_id = schema.id_filter(id);
    let mut entries = connection.lookup(&schema.users(&by_id)).await?;
    let Some(entry) = entries.pop() else {
        return Ok(Err(reply::NOT_LISTED));
    };
    if !entries.is_empty() {
        return Ok(Err(BindVerdict::Refused(
            "several entries have the user's ID",
        )));
    }
    if disabling_attribute(&entry, Timestamp::now()).is_some() {
        return Ok(Err(reply::DISABLED));
    }
    let disabled_filter = &schema.config.disabled_filter;
    if !disabled_filter.is_empty() {
        let search = schema.users(&format!("{by_id}{disabled_filter}"));
        if !connection.lookup(&search).await?.is_empty() {
            return Ok(Err(reply::DISABLED));
        }
    }
    Ok(Ok(entry))
}
