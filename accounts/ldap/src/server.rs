//! One LDAP server: its health state, and its connections for logins.
//!
//! Connections come in pairs. One stays bound as the service account and only searches; the other
//! only carries users' binds. No search therefore ever runs with a user's rights.
//!
//! A server that lists no user at all counts as down. The cause is a wrong filter, a missing access
//! right or an empty replica, and its "no such user" says nothing about any user.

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

/// Number of password checks in a row that must fail before a server that answers probes is
/// reported. A single failure may be the fault of one entry.
pub(crate) const FAILED_CHECKS_MIN: u32 = 5;

/// Time after which failed password checks are no longer reported.
const FAILED_CHECKS_LIFETIME: Duration = Duration::from_secs(600);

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
    /// Number of consecutive password checks without a verdict, with the time and cause of the last.
    failed_checks: Option<(u32, Instant, String)>,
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
            return self.count_check(Err(Failure::new(FailureKind::Request, text)));
        };
        // The logins ahead may have found the server dead.
        self.fail_if_down()?;
        let mut is_binding = false;
        let verdict = within(timeout, self.search_and_bind(id, password, &mut is_binding)).await;
        match &verdict {
            Err(failure) if failure.kind != FailureKind::Request => self.mark_down(failure),
            _ => {}
        }
        match self.count_check(verdict) {
            // After an error, the next server would get the password and count it too.
            Err(_) if is_binding => Ok(BindVerdict::TimedOut),
            verdict => verdict,
        }
    }

    /// Reads all users and groups over a dedicated connection.
    pub async fn snapshot(&self) -> Result<Snapshot, Failure> {
        let connected = self.connect().await;
        let mut connection = connected.inspect_err(|failure| self.mark_down(failure))?;
        let timeout = self.schema.config.timeout.0 * PAGE_TIMEOUT_FACTOR;
        let snapshot = snapshot::read(&mut connection, &self.schema, timeout).await?;
        if !snapshot.users.is_empty() {
            self.mark_up();
        }
        Ok(Snapshot { server: self.url.to_string(), ..snapshot })
    }

    /// Returns the disabled or expired entries among `ids`, over a dedicated connection.
    pub async fn find_disabled(&self, ids: &[EntryId]) -> Result<Vec<EntryId>, Failure> {
        let mut connection = self.connect().await?;
        let timeout = self.schema.config.timeout.0 * PAGE_TIMEOUT_FACTOR;
        snapshot::find_disabled(&mut connection, &self.schema, timeout, ids).await
    }

    /// Checks the server, and fails also if it keeps failing to check users' passwords.
    pub async fn probe(&self) -> Result<(), Failure> {
        self.check().await?;
        match &self.state.lock().failed_checks {
            Some((count @ FAILED_CHECKS_MIN.., at, cause))
                if at.elapsed() < FAILED_CHECKS_LIFETIME =>
            {
                let text = format!("the last {count} password checks failed: {cause}");
                Err(Failure::new(FailureKind::Request, text))
            }
            _ => Ok(()),
        }
    }

    /// Connects, looks for any user, and records whether that works.
    async fn check(&self) -> Result<(), Failure> {
        let checked = async {
            let mut connection = self.connect().await?;
            let has_users = require_users(&mut connection, &self.schema);
            // The base entry has shown that the server answers; this search may lack an index.
            let answer = tokio::time::timeout(self.schema.config.timeout.0, has_users).await;
            answer.unwrap_or(Ok(()))
        };
        let checked = checked.await;
        match &checked {
            Ok(()) => self.mark_up(),
            Err(failure) => {
                self.mark_down(failure);
                // The outage explains them, and they must not be reported after its end.
                self.state.lock().failed_checks = None;
            }
        }
        checked
    }

    /// Connects, binds and reads the base entry.
    async fn connect(&self) -> Result<Connection, Failure> {
        let connected = within(self.schema.config.timeout.0, async {
            let mut connection = self.connector.open_as_service(&self.url).await?;
            connection.lookup(&self.schema.base_entry()).await?;
            Ok(connection)
        });
        connected.await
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

    fn count_check(&self, verdict: Result<BindVerdict, Failure>) -> Result<BindVerdict, Failure> {
        let failed = &mut self.state.lock().failed_checks;
        let before = failed.take().map_or(0, |(count, ..)| count);
        if let Err(failure) = &verdict {
            *failed = Some((before.saturating_add(1), Instant::now(), failure.text.clone()));
        }
        verdict
    }

    fn mark_up(&self) {
        if self.state.lock().down.take().is_some() {
            info!(server = %self.url, "the LDAP server is available again");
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

    /// Checks a password. `is_binding` stays true if this is cancelled during the user's bind.
    async fn search_and_bind(
        &self,
        id: &EntryId,
        password: &str,
        is_binding: &mut bool,
    ) -> Result<BindVerdict, Failure> {
        let (mut pair, found) = self.search(id).await?;
        let verdict = match found {
            Ok(entry) => {
                let mut connection = match pair.bind.take().filter(Connection::is_open) {
                    Some(connection) => connection,
                    None => self.connector.open(&self.url).await?,
                };
                *is_binding = true;
                // Never repeated: the server may have counted a wrong password already.
                let result = connection.bind(&entry.dn, password).await;
                *is_binding = false;
                pair.bind = Some(connection);
                reply::verdict(&result?)?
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

/// Fails if the server lists no user that could be found by ID.
async fn require_users(connection: &mut Connection, schema: &Schema) -> Result<(), Failure> {
    let id_attribute = &schema.config.id_attribute;
    let search = schema.users(&format!("({id_attribute}=*)"));
    match connection.has_match(&search).await {
        Ok(false) => Err(Failure::server(format!(
            "ldap.user_filter matches nobody, so no password can be checked; check the filter and \
             ldap.base_dn, and that the service account may search the users and their {id_attribute}"
        ))),
        // A server that reaches one of its limits has entries.
        Err(failure) if failure.kind != FailureKind::Request => Err(failure),
        _ => Ok(()),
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
        require_users(connection, schema).await?;
        return Ok(Err(reply::NOT_LISTED));
    };
    if !entries.is_empty() {
        return Ok(Err(BindVerdict::Refused("several entries have the user's ID")));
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
