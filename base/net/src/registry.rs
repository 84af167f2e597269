//! Registry of the sessions of a process, for `mailrook session list` and `mailrook session kill`.

mod record;
mod session_end;
mod stall_history;

use std::{
    collections::HashMap,
    fmt,
    net::IpAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};

use mailrook_types::{AccountId, StalledCall};
use parking_lot::Mutex;

use crate::{ClientConnection, PeerAddress, SessionId, ShutdownSignal, UserSessionLimiter};
pub use record::SessionEntry;
use record::SessionRecord;
pub use session_end::{
    SESSION_END_TIMEOUT, SessionEndMessage, SessionEndMessageError, SessionEndReason,
    SessionEndSignal,
};
pub use stall_history::{STALLED_COMMANDS_KEPT_MAX, StalledCommand};

/// Open sessions of a process. Their number is bounded by the connection limits.
#[derive(Default)]
pub struct SessionRegistry {
    sessions: Mutex<HashMap<SessionId, Arc<SessionRecord>>>,
    stall_reporter: OnceLock<Arc<dyn StallReporter>>,
    user_limiter: OnceLock<Arc<UserSessionLimiter>>,
}

/// Receives reports of stalled commands.
pub trait StallReporter: Send + Sync + 'static {
    /// Reports a command of `session` that was delayed by the store. It must not block.
    fn report_stall(&self, session: &SessionEntry, resumed: &StalledCommand);
}

/// Entry of a session in the registry, removed when it is dropped.
pub struct SessionRegistration {
    registry: Arc<SessionRegistry>,
    record: Arc<SessionRecord>,
}

impl SessionRegistry {
    /// Empty registry.
    pub fn new() -> Arc<SessionRegistry> {
        Arc::default()
    }

    /// Sets the receiver of stall reports. Later calls have no effect.
    pub fn set_stall_reporter(&self, reporter: Arc<dyn StallReporter>) {
        let _ = self.stall_reporter.set(reporter);
    }

    /// Sets the per-user session limiter. Later calls have no effect.
    pub fn set_user_limiter(&self, limiter: Arc<UserSessionLimiter>) {
        let _ = self.user_limiter.set(limiter);
    }

    /// Adds a session.
    pub fn register(
        self: &Arc<SessionRegistry>,
        protocol: &'static str,
        connection: &ClientConnection,
    ) -> SessionRegistration {
        let record = Arc::new(SessionRecord::new(protocol, connection));
        self.sessions.lock().insert(record.id(), Arc::clone(&record));
        SessionRegistration { registry: Arc::clone(self), record }
    }

    /// All sessions, the oldest first.
    pub fn list(&self) -> Vec<SessionEntry> {
        self.list_page(None, usize::MAX, |_| true)
    }

    /// Returns up to `limit` sessions that match `wanted`, starting after the cursor `after`.
    /// Sessions are ordered by id, and therefore by age.
    pub fn list_page(
        &self,
        after: Option<SessionId>,
        limit: usize,
        wanted: impl Fn(&SessionEntry) -> bool,
    ) -> Vec<SessionEntry> {
        let behind = |record: &&Arc<SessionRecord>| after.is_none_or(|after| record.id() > after);
        let mut records: Vec<_> = {
            let sessions = self.sessions.lock();
            sessions.values().filter(behind).cloned().collect()
        };
        records.sort_unstable_by_key(|record| record.id());
        let entries = records.iter().map(|record| record.entry());
        entries.filter(wanted).take(limit).collect()
    }

    /// Session with its latest stalled commands.
    pub fn get_with_stalls(&self, id: SessionId) -> Option<(SessionEntry, Vec<StalledCommand>)> {
        let record = self.sessions.lock().get(&id).cloned()?;
        Some((record.entry(), record.recent_stalls()))
    }

    /// Terminates the sessions that match `wanted`. Each sends the reason to its client and is
    /// closed within [`SESSION_END_TIMEOUT`]. Returns the sessions that were not already
    /// terminating.
    pub fn end_sessions(
        &self,
        reason: &SessionEndMessage,
        wanted: impl Fn(&SessionEntry) -> bool,
    ) -> Vec<SessionEntry> {
        self.end_sessions_within(SESSION_END_TIMEOUT, reason, wanted)
    }

    /// Like [`SessionRegistry::end_sessions`], with a custom grace period for the current command
    /// or message.
    pub fn end_sessions_within(
        &self,
        time_limit: Duration,
        reason: &SessionEndMessage,
        wanted: impl Fn(&SessionEntry) -> bool,
    ) -> Vec<SessionEntry> {
        let records: Vec<_> = self.sessions.lock().values().cloned().collect();
        let mut ended: Vec<_> = (records.iter())
            .map(|record| (record, record.entry()))
            .filter(|(record, entry)| {
                wanted(entry) && record.request_end(reason.clone(), time_limit)
            })
            .map(|(_, entry)| entry)
            .collect();
        ended.sort_unstable_by_key(|entry| entry.id);
        ended
    }

    /// Number of sessions.
    pub fn len(&self) -> usize {
        self.sessions.lock().len()
    }

    /// Number of sessions of each protocol.
    pub fn counts(&self) -> HashMap<&'static str, u64> {
        let mut counts = HashMap::new();
        for record in self.sessions.lock().values() {
            *counts.entry(record.protocol()).or_default() += 1;
        }
        counts
    }

    /// True if there are no sessions.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn report_stall(&self, record: &SessionRecord, resumed: Option<StalledCommand>) {
        if let (Some(resumed), Some(reporter)) = (resumed, self.stall_reporter.get()) {
            reporter.report_stall(&record.entry(), &resumed);
        }
    }
}

impl SessionRegistration {
    /// Id of the session, as in the log.
    pub fn id(&self) -> SessionId {
        self.record.id()
    }

    /// Address of the client.
    pub fn peer(&self) -> PeerAddress {
        self.record.peer()
    }

    /// Address that a front end has named as that of its client.
    pub fn originating_ip(&self) -> Option<IpAddr> {
        self.record.originating_ip()
    }

    /// Records the address that a front end has named. Limits still apply to the peer.
    pub fn set_originating_ip(&self, address: Option<IpAddr>) {
        self.record.set_originating_ip(address);
    }

    /// Records the client for which a reverse proxy now uses the connection, and clears the user.
    pub fn set_forwarded_client(&self, client: PeerAddress) {
        self.clear_user();
        self.record.set_peer(client);
    }

    /// Records the external back end to which the session is proxied.
    pub fn set_backend(&self, backend: &str) {
        self.record.set_backend(backend);
    }

    /// Records the user who has logged in.
    pub fn set_user(&self, user: &str, account: Option<AccountId>) {
        self.record.set_user(user, account);
    }

    /// Records the name of the password used to log in; `None` for a token.
    pub fn set_password(&self, name: Option<&str>) {
        self.record.set_password(name);
    }

    /// Records the account's credentials version at login. This makes the session subject to
    /// revocation, so set the user and password first.
    pub fn set_credentials_version(&self, version: u64) {
        self.record.set_credentials_version(version);
    }

    /// Records the account and credentials version of a master user who logged in as this user.
    pub fn set_master(&self, master: Option<(AccountId, u64)>) {
        self.record.set_master(master);
    }

    /// Counts the session against its user's limit. Returns false if the limit is reached.
    pub fn count_for_user(&self, account: AccountId) -> bool {
        let Some(limiter) = self.registry.user_limiter.get() else {
            return true;
        };
        let permit = limiter.admit(account, self.record.peer().ip());
        let is_admitted = permit.is_some();
        self.record.set_user_permit(permit);
        is_admitted
    }

    /// Clears the user after a login fails at a late stage.
    pub fn clear_user(&self) {
        self.record.clear_user();
        self.record.set_user_permit(None);
    }

    /// Records that TLS was started.
    pub fn mark_tls(&self) {
        self.record.set_tls();
    }

    /// Records the selected mailbox.
    pub fn set_mailbox(&self, mailbox: Option<&str>) {
        self.record.set_mailbox(mailbox);
    }

    /// Records the beginning of a command.
    pub fn begin_command(&self, command: &'static str) {
        self.record.begin_command(command);
    }

    /// Records completion of the current command, and reports it if it stalled.
    pub fn end_command(&self) {
        self.registry.report_stall(&self.record, self.record.end_command());
    }

    /// Reports the stall recorded so far for a long-running command, once it has sent all responses
    /// that are due.
    pub fn report_stall_so_far(&self) {
        self.registry.report_stall(&self.record, self.record.take_command_stall());
    }

    /// Returns a callback that records a stalled store call for this session.
    pub fn stall_recorder(&self) -> impl Fn(StalledCall) + Send + Sync + 'static {
        let record = Arc::clone(&self.record);
        move |stall| record.record_stall(stall)
    }

    /// Returns a signal that fires when this session is terminated or the process shuts down.
    pub fn end_signal(&self, shutdown: ShutdownSignal) -> SessionEndSignal {
        SessionEndSignal::new(shutdown, Arc::clone(&self.record))
    }
}

impl Drop for SessionRegistration {
    fn drop(&mut self) {
        self.report_stall_so_far();
        self.registry.sessions.lock().remove(&self.record.id());
        // Release the permit now, because a listing may briefly keep the record alive.
        self.record.set_user_permit(None);
    }
}

impl fmt::Debug for SessionRegistry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SessionRegistry({} sessions)", self.len())
    }
}

impl fmt::Debug for SessionRegistration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SessionRegistration({})", self.id())
    }
}

#[cfg(test)]
mod tests {
    use mailrook_types::{NodeId, ShardId, StalledCallCause};
    use tokio::time::Instant;

    use super::*;
    use crate::{ConnectionLimiter, ConnectionLimits, ShutdownTrigger, Stream};

    fn connection(limiter: &Arc<ConnectionLimiter>) -> ClientConnection {
        ClientConnection {
            stream: Stream::duplex(16).0,
            peer: PeerAddress::Unix,
            id: SessionId::next(),
            permit: limiter.admit(None).unwrap(),
            shutdown: ShutdownSignal::never(),
        }
    }

    #[test]
    fn lists_who_is_there() {
        let registry = SessionRegistry::new();
        let limiter = ConnectionLimiter::new(ConnectionLimits::default());
        let first = registry.register("imap", &connection(&limiter));
        let second = registry.register("pop3", &connection(&limiter));
        first.set_user("user@example.test", Some(AccountId(7)));
        first.mark_tls();
        first.set_mailbox(Some("INBOX"));
        first.begin_command("IDLE");
        let listed: Vec<_> = registry
            .list()
            .into_iter()
            .map(|s| (s.id, s.protocol, s.user, s.tls, s.mailbox, s.command))
            .collect();
        let text = |text: &str| Some(text.to_owned());
        assert_eq!(
            listed,
            [
                (first.id(), "imap", text("user@example.test"), true, text("INBOX"), Some("IDLE")),
                (second.id(), "pop3", None, false, None, None)
            ]
        );
        assert_eq!(registry.counts()["imap"], 1);
        first.end_command();
        let entry = registry.get_with_stalls(first.id()).unwrap().0;
        assert_eq!((entry.command, entry.account), (None, Some(AccountId(7))));
        drop(first);
        assert_eq!(registry.len(), 1);
        drop(second);
        assert!(registry.is_empty());
    }

    #[test]
    fn many_are_listed_in_pages() {
        let registry = SessionRegistry::new();
        let limiter = ConnectionLimiter::new(ConnectionLimits {
            connections_max: 1000,
            pending_max: 1000,
            ..ConnectionLimits::default()
        });
        let protocol = |n: usize| ["imap", "pop3"][n % 2];
        let sessions: Vec<_> =
            (0..100).map(|n| registry.register(protocol(n), &connection(&limiter))).collect();
        let (mut after, mut listed) = (None, Vec::new());
        loop {
            let page = registry.list_page(after, 7, |entry| entry.protocol == "imap");
            let Some(last) = page.last() else { break };
            assert!(page.len() <= 7);
            after = Some(last.id);
            listed.extend(page.iter().map(|entry| entry.id));
        }
        let mut expected: Vec<_> =
            sessions.iter().step_by(2).map(SessionRegistration::id).collect();
        expected.sort_unstable();
        assert_eq!(listed, expected);
    }

    #[derive(Default)]
    struct Heard(Mutex<Vec<(Option<String>, StalledCommand)>>);

    impl StallReporter for Heard {
        fn report_stall(&self, session: &SessionEntry, resumed: &StalledCommand) {
            self.0.lock().push((session.user.clone(), resumed.clone()));
        }
    }

    #[test]
    fn a_command_that_was_held_up_is_told_once() {
        let registry = SessionRegistry::new();
        let reports = Arc::new(Heard::default());
        registry.set_stall_reporter(Arc::clone(&reports) as _);
        let limiter = ConnectionLimiter::new(ConnectionLimits::default());
        let session = registry.register("imap", &connection(&limiter));
        session.set_user("user@example.test", Some(AccountId(7)));
        let hold_up = session.stall_recorder();
        session.begin_command("UID FETCH");
        hold_up(StalledCall {
            cause: StalledCallCause::FailOver,
            shard: ShardId(3),
            leader_before: Some(NodeId(3)),
            leader_after: Some(NodeId(1)),
            duration: Duration::from_millis(143),
            retries: 2,
            is_answered: true,
        });
        assert!(reports.0.lock().is_empty(), "it is under way");
        session.end_command();
        session.begin_command("NOOP");
        session.end_command();
        let reported = reports.0.lock().clone();
        let [(user, resumed)] = reported.as_slice() else {
            panic!("{reported:?}");
        };
        assert_eq!(user.as_deref(), Some("user@example.test"));
        assert_eq!(resumed.command, Some("UID FETCH"));
        assert_eq!((resumed.retries, resumed.is_answered), (2, true));
        let (entry, stalls) = registry.get_with_stalls(session.id()).unwrap();
        assert_eq!((entry.stalled_commands, entry.retried_calls), (1, 2));
        assert_eq!(stalls, std::slice::from_ref(resumed));
    }

    #[tokio::test(start_paused = true)]
    async fn an_admin_ends_a_session_and_not_its_neighbour() {
        let registry = SessionRegistry::new();
        let limiter = ConnectionLimiter::new(ConnectionLimits::default());
        let (trigger, shutdown) = ShutdownTrigger::new();
        let first = registry.register("imap", &connection(&limiter));
        let second = registry.register("imap", &connection(&limiter));
        let (mut one, mut two) = (first.end_signal(shutdown.clone()), second.end_signal(shutdown));
        let reason = SessionEndMessage::parse("maintenance").unwrap();
        let id = first.id();
        let begun = Instant::now();
        assert_eq!(one.reason(), None);
        let ended = registry.end_sessions(&reason, |entry| entry.id == id);
        assert_eq!(ended.len(), 1);
        assert_eq!(one.wait_for_request().await, SessionEndReason::EndedByAdmin(reason.clone()));
        assert_eq!(two.reason(), None);
        one.wait_until_overdue().await;
        assert!(begun.elapsed() >= SESSION_END_TIMEOUT);
        let again = registry.end_sessions(&reason, |entry| entry.id == id);
        assert!(again.is_empty(), "it was told before");
        assert_eq!(registry.get_with_stalls(id).unwrap().0.end_message, Some(reason));
        trigger.shut_down();
        assert_eq!(two.wait_for_request().await, SessionEndReason::ServerShutdown);
    }
}
