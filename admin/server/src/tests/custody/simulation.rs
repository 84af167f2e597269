//! Runs the operations of one seed against the server, and records their history.
//!
//! Each node has its own runtime, so that a restart ends all its tasks wherever they are. The
//! simulation moves the process-wide clock: nothing else may run in its process.

use std::{mem, net::TcpListener, sync::Arc, time::Duration};

use mailrook_sender::{HeldMailSweep, UNDELIVERABLE_JOB_OVERHEAD};
use mailrook_store_api::{AccountDirectory, MailQueue};
use mailrook_store_memory::MemoryCluster;
use mailrook_types::{Address, StoreClientId, Timestamp};
use serde_json::Value;
use tokio::{
    runtime::{Builder, Runtime},
    time::sleep,
};

use super::{
    generator::{Generator, REMOTE_ARCHIVE},
    history::{
        DAY, History, Hold, HostBehaviour, LONG_WAIT, Message, Operation, Party, QueuedCopy,
        Sender, Step,
    },
    node::{Node, Transmission},
    observer::{SHARD, StoreObserver, TraceObserver},
    opening,
    outside::{SharedHosts, serve_backend, transmitted_text},
    requests,
    site::Site,
};
use crate::AdminError;

/// Time at which every run starts: 18 December 2026, 12:00 UTC.
const START: Timestamp = Timestamp::from_secs(1_797_595_200);

/// Interval at which the runner polls the queue.
const TICK: Duration = Duration::from_millis(500);

/// Longest jump of the paused clock while a session waits for the milter's socket. Without a timer
/// of this period, the clock would jump to the hook's timeout.
const SOCKET_TICK: Duration = Duration::from_millis(10);

/// Number of ticks within which the runner must have tried all mail that is due.
const TICKS_MAX: usize = 1_000;

/// Time after which the claims of a dead node can be taken over.
const TAKEOVER: Duration = Duration::from_secs(10);

/// Number of queue lifetimes for which a run waits at its end. Each forward in a chain, the last
/// resort and the bounce may take one.
const LIFETIMES_MAX: usize = 12;

/// Limit on undeliverable mail that two jobs exceed.
const SMALL_HOLD_STORE: u64 = 2 * UNDELIVERABLE_JOB_OVERHEAD;

struct Simulation<'a> {
    node: Option<Node>,
    runtime: Runtime,
    nodes_started: u64,
    cluster: MemoryCluster,
    backend: TcpListener,
    hosts: SharedHosts,
    store: StoreObserver,
    trace: TraceObserver,
    /// Numbers of the messages that have been sent.
    sent: Vec<usize>,
    site: Site,
    history: &'a mut History,
}

/// Runs a seed. If the server panics, `history` has the steps until then.
pub fn run(seed: u64, history: &mut History) {
    Timestamp::set_cluster_time(Some(START));
    let (has_clients, turn) = (seed.is_multiple_of(2), (seed / 2) as usize);
    let mut generator = Generator::new(seed, has_clients);
    history.has_clients = has_clients;
    history.has_small_hold_store = match has_clients {
        true => opening::needs_small_hold_store(turn),
        false => generator.chance(25),
    };
    let mut simulation = Simulation::start(history);
    if has_clients {
        for mut operation in opening::operations(turn) {
            generator.complete(&mut operation, simulation.queue());
            simulation.step(operation, None);
        }
    }
    for index in generator.indices() {
        let operation = generator.operation(index, &simulation.site, simulation.queue());
        let crash_at = generator.crash_at(&operation);
        simulation.step(operation, crash_at);
    }
    simulation.finish();
}

pub fn paused_runtime() -> Runtime {
    Builder::new_current_thread().enable_all().start_paused(true).build().unwrap()
}

async fn tick_forever() {
    loop {
        sleep(SOCKET_TICK).await;
    }
}

fn advance_clock(by: Duration) {
    Timestamp::set_cluster_time(Some(Timestamp::now().saturating_add(by)));
}

impl Simulation<'_> {
    fn start(history: &mut History) -> Simulation<'_> {
        let cluster = MemoryCluster::new();
        let backend = TcpListener::bind("127.0.0.1:0").unwrap();
        backend.set_nonblocking(true).unwrap();
        let setup = requests::setup(backend.local_addr().unwrap().port(), history.has_clients);
        let mut simulation = Simulation {
            node: None,
            runtime: paused_runtime(),
            nodes_started: 0,
            store: StoreObserver::new(cluster.clone()),
            cluster,
            backend,
            hosts: SharedHosts::default(),
            trace: TraceObserver::start(),
            sent: Vec::new(),
            site: Site::default(),
            history,
        };
        simulation.restart(true);
        for request in setup {
            simulation.request(request).expect("the setup is valid");
        }
        simulation
    }

    /// Lets everything that is not held run to its end.
    fn finish(mut self) {
        let archive = Party::Remote(REMOTE_ARCHIVE.to_owned());
        self.step(Operation::SetHost(archive, HostBehaviour::Accept), None);
        if self.node().runner.is_none() {
            self.step(Operation::Restart { has_runner: true }, None);
        }
        for _ in 0..LIFETIMES_MAX {
            if self.queue().iter().any(|copy| copy.hold.is_none()) {
                self.step(Operation::Wait(6 * DAY), None);
            }
        }
        self.trace.read(&self.sent, &mut self.history.trace);
        let vacant = self.runtime.block_on(self.store.vacant_postmasters(self.queue()));
        self.history.vacant_postmasters = vacant;
    }

    fn step(&mut self, mut operation: Operation, crash_at: Option<u32>) {
        // For an account's own address, these requests succeed without effect.
        if let Operation::AddAccount { address, .. } | Operation::RenameAccount { to: address, .. } =
            &operation
            && self.site.account_at(address).is_some()
        {
            return;
        }
        let mut reply = Value::Null;
        for request in requests::for_operation(&operation, &self.site) {
            match self.request(request) {
                Ok(answer) => reply = answer,
                Err(AdminError::Refused(_)) => return,
                Err(error) => panic!("{operation:?}: {error}"),
            }
        }
        self.node().store.disconnect_at(crash_at.unwrap_or(0));
        let (mut transmission, mut text) = (Transmission::default(), String::new());
        match &mut operation {
            Operation::Send(message) => {
                text = transmitted_text(message);
                transmission = self.send(message, &text);
            }
            Operation::AddAccount { address, .. } => {
                let address = Address::parse(address).unwrap();
                let account = self.runtime.block_on(self.cluster.account_by_address(&address));
                self.store.account_ids.push(account.unwrap().unwrap().id);
            }
            Operation::AddRule(rule) => {
                rule.id = reply["rule_reply"]["rule"]["id"].as_str().unwrap().to_owned();
            }
            Operation::SetHost(party, behaviour) => {
                self.hosts.lock().behaviours.insert(party.clone(), *behaviour);
            }
            Operation::Wait(seconds) => self.wait(Duration::from_secs(*seconds)),
            Operation::Restart { has_runner } => self.restart(*has_runner),
            _ => {}
        }
        let clock = Timestamp::now().saturating_since(START).as_secs();
        self.site.apply(&operation);
        let has_run = self.settle() || crash_at.is_some();
        if crash_at.is_some() {
            self.restart(self.node().runner.is_some());
            if let (Operation::Send(message), true) = (&operation, transmission.is_deferred) {
                transmission = self.send(message, &text);
            }
            self.settle();
        }
        let mut step = Step {
            operation,
            crash_at,
            clock,
            site: self.site.clone(),
            acknowledged: transmission.acknowledged,
            arrivals: mem::take(&mut self.hosts.lock().arrivals),
            failures: Vec::new(),
            queue: Vec::new(),
        };
        step.failures = mem::take(&mut self.hosts.lock().failures);
        let is_send = matches!(step.operation, Operation::Send(_));
        if is_send || !self.queue().is_empty() {
            step.queue = self.runtime.block_on(self.store.queue());
        }
        if is_send || has_run || step.queue != self.queue() {
            step.arrivals.extend(self.runtime.block_on(self.store.arrivals(&self.site)));
        }
        self.history.steps.push(step);
    }

    fn request(&self, request: Value) -> Result<Value, AdminError> {
        let parsed = serde_json::from_value(request.clone());
        let parsed = parsed.unwrap_or_else(|error| panic!("{request}: {error}"));
        let reply = self.runtime.block_on(self.node().admin.handle(parsed))?;
        Ok(serde_json::to_value(reply).unwrap())
    }

    fn send(&mut self, message: &Message, text: &str) -> Transmission {
        self.sent.push(message.number);
        let ticker = self.history.has_clients.then(|| self.runtime.spawn(tick_forever()));
        let transmission = match &message.sender {
            Sender::User { account, .. } => {
                let user = &self.site.accounts[account].address;
                self.runtime.block_on(self.node().submit(user, message, text))
            }
            _ => self.runtime.block_on(self.node().receive(message, text)),
        };
        if let Some(ticker) = ticker {
            ticker.abort();
        }
        transmission
    }

    fn wait(&mut self, time: Duration) {
        // The trace may expire meanwhile.
        self.trace.read(&self.sent, &mut self.history.trace);
        let start = Timestamp::now();
        advance_clock(time);
        if self.history.has_clients && time.as_secs() == LONG_WAIT {
            self.review_quarantine(start);
        }
        let expiry = HeldMailSweep {
            queue: Arc::new(self.cluster.clone()),
            directory: Arc::new(self.cluster.clone()),
            tracer: self.trace.tracer(),
            bytes_max: if self.history.has_small_hold_store { SMALL_HOLD_STORE } else { u64::MAX },
        };
        self.runtime.block_on(expiry.run(Timestamp::now())).unwrap();
    }

    /// Runs the reviews that let the quarantine expire in a long wait: one at its start, and one on
    /// each day of the warning period.
    fn review_quarantine(&self, start: Timestamp) {
        if self.queue().iter().all(|copy| copy.hold != Some(Hold::Rule)) {
            return;
        }
        for day in [0].into_iter().chain(23..=LONG_WAIT / DAY) {
            let now = start.saturating_add(Duration::from_secs(day * DAY));
            let review = self.node().admin.review_held_mail(now, u64::MAX);
            self.runtime.block_on(Box::pin(review)).unwrap();
        }
    }

    /// Kills the node, if there is one, and starts another.
    fn restart(&mut self, has_runner: bool) {
        if let Some(node) = self.node.take() {
            node.store.set_reachable(false);
            self.runtime = paused_runtime();
            advance_clock(TAKEOVER);
        }
        self.nodes_started += 1;
        // The store numbers its own clients from 1.
        let id = StoreClientId(1_000 + self.nodes_started);
        let _context = self.runtime.enter();
        let listener = tokio::net::TcpListener::from_std(self.backend.try_clone().unwrap());
        tokio::spawn(serve_backend(listener.unwrap(), self.hosts.clone()));
        let tracer = self.trace.tracer();
        self.node = Some(Node::start_with(
            &self.cluster,
            id,
            &self.hosts,
            &tracer,
            has_runner,
            self.history.has_clients,
        ));
    }

    /// Runs the node until no mail is due, or until it has lost the store. Returns false if it was idle.
    fn settle(&self) -> bool {
        let node = self.node();
        let Some(runner) = &node.runner else {
            return false;
        };
        self.runtime.block_on(async {
            for tick in 0..TICKS_MAX {
                let Ok(next) = node.store.next_claim_time(SHARD).await else {
                    return true;
                };
                let is_due =
                    next.is_some_and(|next| next <= Timestamp::now().saturating_add(TAKEOVER));
                if !is_due && runner.handle().active_jobs() == 0 {
                    return tick > 0;
                }
                sleep(TICK).await;
                advance_clock(TICK);
            }
            panic!("the queue does not become idle");
        })
    }

    fn node(&self) -> &Node {
        self.node.as_ref().unwrap()
    }

    /// Queue at the end of the last step.
    fn queue(&self) -> &[QueuedCopy] {
        self.history.steps.last().map_or(&[], |step| &step.queue)
    }
}
