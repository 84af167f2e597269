//! Queue runner over the in-memory store, and remotes that behave as a test says.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures::{FutureExt, future::BoxFuture};
use mailrook_store_api::{
    MailQueue, OutgoingMessage, PreparedMessage,
    shard::{NewDeliveryJob, QueueSummary},
};
use mailrook_store_memory::MemoryCluster;
use mailrook_test_wait::eventually;
use mailrook_types::{Domain, ShardId, StoreClientId, Timestamp};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::{
    AttemptResults, DeliveryAttempt, DeliveryDiagnostic, DeliveryResult, MailTransport, NextHop,
    OutboundRoute, QueueRunner, QueueRunnerSettings, TransportConnection, UnreachableDestination,
    testing::{envelope, recipient, settings},
};

pub(crate) const SHARD: ShardId = ShardId(1);
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// Behaviour of a destination.
#[derive(Clone)]
pub(crate) enum RemoteBehaviour {
    Accepts,
    Refuses,
    Defers,
    /// Waits for a permit before the last check of the lease.
    Waits(Arc<Semaphore>),
    /// Receives the whole message, and waits for a permit before it replies.
    RepliesLate(Arc<Semaphore>),
    Unreachable,
    Broken,
}

#[derive(Default)]
pub(crate) struct ScriptedRemotes {
    behaviours: Mutex<HashMap<String, RemoteBehaviour>>,
    /// Delivered messages: recipient and bytes.
    pub(crate) delivered: Mutex<Vec<(String, Vec<u8>)>>,
    /// Disconnects this store after the next delivery.
    pub(crate) disconnected_after_delivery: Mutex<Option<MemoryCluster>>,
    /// Leaves the next job unattempted, so that its claim is released.
    pub(crate) skips_next_job: AtomicBool,
    pub(crate) opened: AtomicUsize,
    pub(crate) lost: AtomicUsize,
}

impl ScriptedRemotes {
    pub(crate) fn set_behaviour(&self, name: &str, behaviour: RemoteBehaviour) {
        self.behaviours.lock().insert(name.to_owned(), behaviour);
    }

    pub(crate) fn delivered(&self) -> Vec<String> {
        self.delivered.lock().iter().map(|(to, _)| to.clone()).collect()
    }
}

pub(crate) struct ScriptedTransport(pub(super) Arc<ScriptedRemotes>);

/// Connection with its behaviour, and the user who logged in at a relay host.
struct ScriptedConnection(Arc<ScriptedRemotes>, RemoteBehaviour, Option<String>);

type Opened = Result<Box<dyn TransportConnection>, UnreachableDestination>;

impl ScriptedTransport {
    fn connect(&self, name: &str, user: Option<String>) -> Opened {
        self.0.opened.fetch_add(1, Ordering::Relaxed);
        let behaviour = self.0.behaviours.lock().get(name).cloned();
        match behaviour.unwrap_or(RemoteBehaviour::Accepts) {
            RemoteBehaviour::Unreachable => Err(UnreachableDestination::Temporary(
                DeliveryDiagnostic::local("4.4.1", "no answer"),
            )),
            behaviour => Ok(Box::new(ScriptedConnection(Arc::clone(&self.0), behaviour, user))),
        }
    }
}

impl MailTransport for ScriptedTransport {
    fn open<'a>(&'a self, destination: &'a Domain) -> BoxFuture<'a, Opened> {
        async move { self.connect(destination.as_str(), None) }.boxed()
    }

    fn allows_sender_relay(&self, _: &Domain) -> bool {
        true
    }

    /// A relay host has the behaviour that is set for the name of its user.
    fn open_route<'a>(&'a self, to: &'a Domain, route: &'a OutboundRoute) -> BoxFuture<'a, Opened> {
        let NextHop::Relay(relay) = &route.next_hop else {
            return self.open(to);
        };
        let user = &relay.login.as_ref().expect("a login").user;
        async move { self.connect(user, Some(user.clone())) }.boxed()
    }
}

impl TransportConnection for ScriptedConnection {
    fn send<'a>(&'a mut self, attempt: &'a DeliveryAttempt) -> BoxFuture<'a, AttemptResults> {
        async move {
            let recipients = attempt.job.recipients.len();
            if self.0.skips_next_job.swap(false, Ordering::Relaxed) {
                return AttemptResults::all(recipients, &DeliveryResult::NotAttempted);
            }
            let failure = || {
                DeliveryDiagnostic::from_remote("mx.remote.test", "5.1.1", "550 5.1.1 no such user")
            };
            let body = attempt.body.read_head(usize::MAX).await.expect("the body is there");
            match &self.1 {
                RemoteBehaviour::Refuses => {
                    return AttemptResults::all(recipients, &DeliveryResult::Refused(failure()));
                }
                RemoteBehaviour::Defers => {
                    return AttemptResults::all(recipients, &DeliveryResult::Deferred(failure()));
                }
                RemoteBehaviour::Broken => panic!("the transport has a fault of its own"),
                RemoteBehaviour::Waits(gate) => gate.acquire().await.expect("open").forget(),
                RemoteBehaviour::Accepts
                | RemoteBehaviour::RepliesLate(_)
                | RemoteBehaviour::Unreachable => {}
            }
            let Ok(_awaited) = attempt.lease.begin_commit().await else {
                self.0.lost.fetch_add(1, Ordering::Relaxed);
                return AttemptResults::all(recipients, &DeliveryResult::NotAttempted);
            };
            for (_, to) in &attempt.job.recipients {
                let to = match &self.2 {
                    Some(user) => format!("{} as {user}", to.address),
                    None => to.address.to_string(),
                };
                self.0.delivered.lock().push((to, body.clone()));
            }
            if let RemoteBehaviour::RepliesLate(gate) = &self.1 {
                gate.acquire().await.expect("open").forget();
            }
            if let Some(store) = &*self.0.disconnected_after_delivery.lock() {
                store.set_reachable(false);
            }
            let status =
                DeliveryDiagnostic::from_remote("mx.remote.test", "2.0.0", "250 2.0.0 taken");
            let delivered = DeliveryResult::Delivered { status, reports: false, is_final: false };
            AttemptResults::all(recipients, &delivered)
        }
        .boxed()
    }

    fn is_open(&self) -> bool {
        true
    }

    fn close(self: Box<Self>) -> BoxFuture<'static, ()> {
        async {}.boxed()
    }
}

pub(crate) struct Rig {
    pub(crate) store: MemoryCluster,
    pub(crate) remotes: Arc<ScriptedRemotes>,
}

impl Rig {
    pub(crate) fn new() -> Rig {
        Rig { store: MemoryCluster::new(), remotes: Arc::default() }
    }

    pub(crate) fn runner(&self, client: u64) -> (QueueRunner, MemoryCluster) {
        self.runner_with(client, settings())
    }

    pub(crate) fn runner_with(
        &self,
        client: u64,
        settings: QueueRunnerSettings,
    ) -> (QueueRunner, MemoryCluster) {
        let store = self.store.connect_process();
        let transport = Arc::new(ScriptedTransport(Arc::clone(&self.remotes)));
        let runner =
            QueueRunner::start(Arc::new(store.clone()), transport, StoreClientId(client), settings);
        (runner, store)
    }

    pub(crate) fn mail(&self, to: &[&str]) -> OutgoingMessage {
        let mut envelope = envelope();
        envelope.received = Timestamp::now();
        envelope.expires = Timestamp::now().saturating_add(Duration::from_secs(86_400));
        let job = |text: &&str| NewDeliveryJob {
            destination: recipient(text).address.domain,
            recipients: vec![recipient(text)],
            due: None,
            hold: None,
        };
        OutgoingMessage {
            envelope,
            message: Arc::new(PreparedMessage::new(b"Subject: x\r\n\r\ntext\r\n").unwrap()),
            jobs: to.iter().map(job).collect(),
        }
    }

    pub(crate) async fn queue(&self, to: &[&str]) {
        self.store.enqueue(self.mail(to), None, None).await.unwrap();
    }

    pub(crate) async fn summary(&self) -> QueueSummary {
        self.store.summary(SHARD).await.unwrap()
    }

    pub(crate) async fn until_empty(&self) {
        eventually(TIMEOUT, "the queue is empty", async || self.summary().await.messages == 0)
            .await;
    }
}
