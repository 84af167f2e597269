//! Logging and metrics for sessions that stalled waiting for the store.
//!
//! A node failure may stall all sessions of a shard at once. The metrics count every stall; beyond
//! [`LINES_PER_SECOND`], the remaining stalls are summarized in one log line per second.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use mailrook_admin_types::SessionProtocol;
use mailrook_admin_types::metrics::{Histogram, MetricKind, MetricsPage};
use mailrook_net::{SessionEntry, SessionRegistry, StallReporter, StalledCommand};
use mailrook_pacing::LogLimiter;
use mailrook_types::{NodeId, ShardId};
use parking_lot::Mutex;
use tokio::{runtime::Handle, time::Instant};
use tracing::info;

use crate::node_sessions::{ClusterHints, outcome};

/// Maximum number of individual log lines per second.
const LINES_PER_SECOND: u32 = 100;

const SECOND: Duration = Duration::from_secs(1);

/// Histogram buckets for stalls, in seconds. A failover takes tens of milliseconds, and a store
/// request times out after twenty seconds.
const STALL_BOUNDS_S: &[f64] = &[0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 20.0];

/// Logs and counts stalled sessions.
pub struct StallLog {
    /// Name of this node, the prefix of its session IDs.
    node: String,
    heard: Arc<dyn ClusterHints>,
    figures: Mutex<StallMetrics>,
    limiter: LogLimiter,
    suppressed: Arc<Mutex<SuppressedStalls>>,
}

struct StallMetrics {
    by_protocol: BTreeMap<&'static str, StallCounts>,
    stalls: Histogram,
}

#[derive(Clone, Copy, Default)]
struct StallCounts {
    resumed: u64,
    given_up: u64,
    replayed: u64,
}

/// Stalls that were not logged individually.
#[derive(Clone, Copy, Default)]
struct SuppressedStalls {
    sessions: u64,
    given_up: u64,
    replays: u64,
    stalled_max: Duration,
}

impl StallLog {
    /// Creates the stall log for the named node.
    pub fn new(node: String, heard: Arc<dyn ClusterHints>) -> StallLog {
        StallLog {
            node,
            heard,
            figures: Mutex::new(StallMetrics {
                by_protocol: BTreeMap::new(),
                stalls: Histogram::new(STALL_BOUNDS_S),
            }),
            limiter: LogLimiter::new(LINES_PER_SECOND, SECOND),
            suppressed: Arc::default(),
        }
    }

    fn count(&self, service: &'static str, resumed: &StalledCommand) {
        let mut figures = self.figures.lock();
        let counts = figures.by_protocol.entry(protocol(service)).or_default();
        counts.replayed += u64::from(resumed.retries);
        match resumed.is_answered {
            true => counts.resumed += 1,
            false => counts.given_up += 1,
        }
        figures.stalls.add(resumed.duration.as_secs_f64());
    }

    fn write(&self, session: &SessionEntry, resumed: &StalledCommand) {
        let name = |node: Option<NodeId>| node.map_or("-".to_owned(), |node| self.heard.name(node));
        let shard = match resumed.shard {
            ShardId::META => "meta".to_owned(),
            shard => shard.to_string(),
        };
        let text = match resumed.is_answered {
            true => "session resumed",
            false => "stalled session could not be resumed",
        };
        info!(
            session = format!("{}-{}", self.node, session.id),
            user = session.user.as_deref().unwrap_or("-"),
            protocol = protocol(session.protocol),
            command = resumed.command.unwrap_or("-"),
            cause = resumed.cause.name(),
            shard,
            leader_before = name(resumed.leader_before),
            leader_after = name(resumed.leader_after),
            stalled_ms = ms(resumed.duration),
            replays = resumed.retries,
            outcome = outcome(resumed),
            "{text}"
        );
    }

    /// Adds the stall metrics and the session count.
    pub fn add_figures(&self, page: &mut MetricsPage, registry: &SessionRegistry) {
        let mut sessions: BTreeMap<&'static str, u64> = BTreeMap::new();
        for protocol in ["imap", "lmtp", "managesieve", "pop3", "smtp"] {
            sessions.insert(protocol, 0);
        }
        for (service, count) in registry.counts() {
            *sessions.entry(protocol(service)).or_default() += count;
        }
        let (counts, stalls) = {
            let figures = self.figures.lock();
            (figures.by_protocol.clone(), figures.stalls.clone())
        };
        let label = |protocol: &str| vec![("protocol", protocol.to_owned())];
        let by_protocol = |value: fn(&StallCounts) -> u64| {
            let protocols = sessions.keys();
            let values = protocols.map(|protocol| {
                let counts = counts.get(protocol).copied().unwrap_or_default();
                (label(protocol), value(&counts))
            });
            values.collect::<Vec<_>>()
        };
        page.add(
            MetricKind::Gauge,
            "sessions",
            "Open sessions.",
            sessions.iter().map(|(protocol, count)| (label(protocol), *count)),
        );
        page.add(
            MetricKind::Counter,
            "sessions_resumed_total",
            "Commands that stalled during a failover or account move and then completed.",
            by_protocol(|counts| counts.resumed),
        );
        page.add(
            MetricKind::Counter,
            "sessions_given_up_total",
            "Commands that stalled and never got a response from the store.",
            by_protocol(|counts| counts.given_up),
        );
        page.add(
            MetricKind::Counter,
            "commands_replayed_total",
            "Store requests that sessions retried.",
            by_protocol(|counts| counts.replayed),
        );
        page.histogram(
            "session_stall_seconds",
            "Time for which commands stalled during a failover or account move.",
            &stalls,
        );
    }
}

impl StallReporter for StallLog {
    fn report_stall(&self, session: &SessionEntry, resumed: &StalledCommand) {
        self.count(session.protocol, resumed);
        let now = Instant::now();
        if self.limiter.try_take(now.into_std()).is_some() {
            return self.write(session, resumed);
        }
        let is_first = self.suppressed.lock().add(resumed);
        if is_first && let Ok(runtime) = Handle::try_current() {
            let suppressed = Arc::clone(&self.suppressed);
            runtime.spawn(async move {
                tokio::time::sleep_until(now + SECOND).await;
                let summary = std::mem::take(&mut *suppressed.lock());
                summary.write();
            });
        }
    }
}

impl SuppressedStalls {
    /// Counts a stall, and returns true if it is the first of this summary.
    fn add(&mut self, resumed: &StalledCommand) -> bool {
        self.sessions += 1;
        self.given_up += u64::from(!resumed.is_answered);
        self.replays += u64::from(resumed.retries);
        self.stalled_max = self.stalled_max.max(resumed.duration);
        self.sessions == 1
    }

    fn write(&self) {
        info!(
            sessions = self.sessions,
            given_up = self.given_up,
            replays = self.replays,
            stalled_ms_max = ms(self.stalled_max),
            "more sessions were resumed in this second than are logged individually"
        );
    }
}

fn protocol(service: &'static str) -> &'static str {
    SessionProtocol::of_service(service).map_or(service, SessionProtocol::name)
}

fn ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::io;

    use mailrook_net::{
        ClientConnection, ConnectionLimiter, ConnectionLimits, PeerAddress, SessionId,
        ShutdownSignal, Stream,
    };
    use mailrook_types::{AccountId, StalledCallCause, Timestamp};

    use super::*;

    struct Names;

    impl ClusterHints for Names {
        fn name(&self, node: NodeId) -> String {
            format!("node{}", node.0)
        }

        fn place(&self, _account: AccountId) -> Option<(ShardId, Option<NodeId>)> {
            None
        }

        fn loads(&self) -> Vec<(AccountId, u64)> {
            Vec::new()
        }
    }

    fn resumed(done: bool) -> StalledCommand {
        StalledCommand {
            at: Timestamp(0),
            command: Some("UID FETCH"),
            cause: StalledCallCause::FailOver,
            shard: ShardId(3),
            leader_before: Some(NodeId(3)),
            leader_after: done.then_some(NodeId(1)),
            duration: Duration::from_millis(143),
            retries: 2,
            is_answered: done,
        }
    }

    /// Captures the log of this thread while the value lives.
    #[derive(Clone, Default)]
    struct Log(Arc<Mutex<Vec<u8>>>);

    impl io::Write for Log {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    impl Log {
        fn start() -> (Log, tracing::subscriber::DefaultGuard) {
            let log = Log::default();
            let writer = log.clone();
            let subscriber = tracing_subscriber::fmt()
                .with_ansi(false)
                .without_time()
                .with_target(false)
                .with_writer(move || writer.clone())
                .finish();
            (log, tracing::subscriber::set_default(subscriber))
        }

        fn lines(&self) -> Vec<String> {
            let text = String::from_utf8(self.0.lock().clone()).unwrap();
            text.lines().map(str::to_owned).collect()
        }
    }

    /// Connects a session of the user `a@b`.
    fn session(
        registry: &Arc<SessionRegistry>,
    ) -> (mailrook_net::SessionRegistration, SessionEntry) {
        let connection = ClientConnection {
            stream: Stream::duplex(16).0,
            peer: PeerAddress::Unix,
            id: SessionId::next(),
            permit: ConnectionLimiter::new(ConnectionLimits::default()).admit(None).unwrap(),
            shutdown: ShutdownSignal::never(),
        };
        let registration = registry.register("imaps", &connection);
        registration.set_user("a@b", None);
        let entry = registry.get_with_stalls(registration.id()).unwrap().0;
        (registration, entry)
    }

    #[test]
    fn a_line_tells_the_story() {
        let stories = StallLog::new("node1".to_owned(), Arc::new(Names));
        let registry = SessionRegistry::new();
        let (_registration, entry) = session(&registry);
        let (log, _guard) = Log::start();
        stories.report_stall(&entry, &resumed(true));
        stories.report_stall(&entry, &resumed(false));
        let id = entry.id;
        let lines = log.lines();
        assert_eq!(lines.len(), 2, "{lines:?}");
        assert_eq!(
            lines[0].trim(),
            format!(
                "INFO session resumed session=\"node1-{id}\" user=\"a@b\" protocol=\"imap\" command=\"UID FETCH\" \
                 cause=\"fail-over\" shard=\"3\" leader_before=\"node3\" leader_after=\"node1\" stalled_ms=143 replays=2 outcome=\"done\""
            )
        );
        assert!(lines[1].contains("could not be resumed") && lines[1].contains("given up"));
        let mut page = MetricsPage::default();
        stories.add_figures(&mut page, &registry);
        let text = page.into_text();
        for line in [
            "mailrook_sessions{protocol=\"imap\"} 1",
            "mailrook_sessions{protocol=\"smtp\"} 0",
            "mailrook_sessions_resumed_total{protocol=\"imap\"} 1",
            "mailrook_sessions_given_up_total{protocol=\"imap\"} 1",
            "mailrook_commands_replayed_total{protocol=\"imap\"} 4",
            "mailrook_session_stall_seconds_bucket{le=\"0.1\"} 0",
            "mailrook_session_stall_seconds_bucket{le=\"0.25\"} 2",
            "mailrook_session_stall_seconds_count 2",
        ] {
            assert!(text.lines().any(|other| other == line), "{line}: {text}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn twenty_thousand_at_once_are_a_hundred_lines_and_one() {
        let stories = StallLog::new("node1".to_owned(), Arc::new(Names));
        let registry = SessionRegistry::new();
        let (_registration, entry) = session(&registry);
        let (log, _guard) = Log::start();
        for _ in 0..20_000 {
            stories.report_stall(&entry, &resumed(true));
        }
        assert_eq!(log.lines().len(), 100);
        tokio::time::sleep(2 * SECOND).await;
        let lines = log.lines();
        assert_eq!(lines.len(), 101);
        let last = &lines[100];
        assert!(last.contains("sessions=19900") && last.contains("replays=39800"), "{last}");
        // The next second has its own log lines.
        stories.report_stall(&entry, &resumed(true));
        assert_eq!(log.lines().len(), 102);
    }
}
