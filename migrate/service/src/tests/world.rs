//! A cluster in memory with one migrating account, a model of its mail on both servers, and nodes
//! that can be killed or frozen before and after each of their writes.

use std::{collections::BTreeSet, ops::Range, sync::Arc, time::Duration};

use futures::{FutureExt, future::BoxFuture};
use mailrook_admin_api::{
    AdminCall, AdminReply, AdminRequest, MigrationAccount, MigrationAction, MigrationExceptions,
    MigrationInfo, MigrationOutcome, Secret,
};
use mailrook_admin_host::MigrationHost;
use mailrook_migrate_sync::{
    Exceptions, NameSurvey, RetainedMail, Survey, SyncError, SyncItem, SyncOptions, SyncReport,
};
use mailrook_net::ShutdownSignal;
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls, SharedTables, StoreError, StoreFuture,
    meta::{
        AccountHome, AccountRecord, Backend, BackendEndpoint, BackendTls, ExternalHome, MetaAnswer,
        MetaCommand, MetaQuery, MetaReply, NewAccount, meta_command,
    },
    shard::{SharedTableId, SharedTableOp, SharedTableReply, TablePage},
};
use mailrook_store_memory::MemoryCluster;
use mailrook_types::{AccountId, Address, Timestamp};
use parking_lot::Mutex;
use tokio::{
    task::AbortHandle,
    time::{Instant, sleep, sleep_until},
};

use crate::{
    MigrationService,
    engine::{AccountEngine, Engine, Source, Step},
    lease::LEASE,
    sessions::SessionCloser,
};

pub const PASSWORD: &str = "alice's own password";

/// Time that each step of the engine takes.
const STEP_TIME: Duration = Duration::from_millis(100);

/// The account's messages, and the behaviour of the back end.
#[derive(Default)]
pub struct Mail {
    pub old: BTreeSet<u64>,
    pub here: BTreeSet<u64>,
    /// Messages that the user has added and not deleted.
    pub ledger: BTreeSet<u64>,
    /// Messages at the back end that have been copied here.
    copied: BTreeSet<u64>,
    pub token: u64,
    pub is_exclusive: bool,
    pub has_checkpoint: bool,
    pub is_purged: bool,
    pub retained: RetainedMail,
    /// Number of messages that the next step retains.
    pub removals: u64,
    pub unreachable_node: Option<String>,
    pub trainings: u32,
    /// Writes of the user to a fenced shard.
    pub refused_writes: u32,
    pub longest_switch: Duration,
    pub steps: Vec<Step>,
    /// Exceptions that the last step was given.
    pub exceptions: Exceptions,
    pub colleagues: BTreeSet<Address>,
    pub trouble: Option<(Step, Trouble)>,
}

/// Behaviour of the back end in one kind of step.
#[derive(Clone, Copy, Debug)]
pub enum Trouble {
    Down,
    WrongPassword,
    BadMessage,
    Hangs,
    /// Copies a tenth of 1,000 messages every second.
    Slow,
}

/// Failure of a node.
#[derive(Clone, Copy, Debug)]
pub enum Fault {
    Kill,
    /// The node stops for this long, and then goes on as if nothing had happened.
    Freeze(Duration),
    /// The call fails, whether or not it has taken effect.
    StoreError,
}

impl Fault {
    pub const ALL: [Fault; 5] = [
        Fault::Kill,
        Fault::StoreError,
        // It wakes while its successor is at work, and after it.
        Fault::Freeze(LEASE.saturating_add(Duration::from_millis(1_050))),
        Fault::Freeze(LEASE.saturating_add(Duration::from_millis(1_950))),
        Fault::Freeze(Duration::from_secs(15)),
    ];
}

pub struct World {
    pub cluster: MemoryCluster,
    pub account: AccountId,
    pub user: Address,
    pub mail: Arc<Mutex<Mail>>,
    /// Service of a node that only handles admin commands.
    pub admin: Arc<MigrationService>,
    began: (Timestamp, Instant),
    user_task: AbortHandle,
}

/// A node's access to the world.
#[derive(Clone)]
pub struct Node {
    cluster: MemoryCluster,
    mail: Arc<Mutex<Mail>>,
    state: Arc<Mutex<NodeState>>,
}

#[derive(Default)]
struct NodeState {
    /// Number of points to pass before the fault.
    trap: Option<(u32, Fault)>,
    frozen_until: Option<Instant>,
    task: Option<AbortHandle>,
}

impl World {
    pub async fn new() -> World {
        let cluster = MemoryCluster::new();
        let user = Address::parse("alice@example.org").unwrap();
        let mut backend = Backend::new("old");
        backend.imap = Some(BackendEndpoint {
            host: "old.example.org".to_owned(),
            port: 993,
            tls: BackendTls::Implicit,
        });
        let put_backend = MetaCommand::PutBackend { backend: Box::new(backend), epoch_before: 0 };
        for command in [MetaCommand::AddDomain(user.domain.clone()), put_backend] {
            cluster.write(meta_command::any(command)).await.unwrap().unwrap();
        }
        let account = add_account(&cluster, &user, at_backend()).await;
        let mail = Arc::<Mutex<Mail>>::default();
        let began = (Timestamp::now(), Instant::now());
        let node =
            Node { cluster: cluster.clone(), mail: Arc::clone(&mail), state: Arc::default() };
        let user_task = tokio::spawn(work(cluster.clone(), account, Arc::clone(&mail)));
        World {
            admin: node.service("admin", began),
            user_task: user_task.abort_handle(),
            cluster,
            account,
            user,
            mail,
            began,
        }
    }

    pub fn start_node(&self, name: &str) -> Node {
        self.start_node_until(name, ShutdownSignal::never())
    }

    pub fn start_node_until(&self, name: &str, shutdown: ShutdownSignal) -> Node {
        let node = Node {
            cluster: self.cluster.connect_process(),
            mail: Arc::clone(&self.mail),
            state: Arc::default(),
        };
        let task = tokio::spawn(node.service(name, self.began).run(shutdown));
        node.state.lock().task = Some(task.abort_handle());
        node
    }

    /// Stops the user's activity, which makes long waits cheap.
    pub fn log_out(&self) {
        self.user_task.abort();
    }

    pub async fn start(&self) -> MigrationOutcome {
        self.start_of(&self.user, Some(PASSWORD)).await
    }

    pub async fn start_of(&self, user: &Address, password: Option<&str>) -> MigrationOutcome {
        let account = MigrationAccount {
            user: user.clone(),
            login: None,
            password: password.map(|password| Secret::new(password.to_owned())),
            exceptions: MigrationExceptions::default(),
        };
        self.ask(AdminRequest::migration_start(vec![account], false, false).request).await
    }

    pub async fn request(&self, action: MigrationAction) -> MigrationOutcome {
        self.ask(AdminRequest::MigrationChange {
            users: vec![self.user.clone()],
            action,
            dry_run: false,
        })
        .await
    }

    /// Runs a command that must be accepted, and waits for its result.
    pub async fn change(&self, action: MigrationAction) -> MigrationInfo {
        assert_eq!(self.request(action).await.error, None);
        self.settled().await
    }

    pub async fn ask(&self, request: AdminRequest) -> MigrationOutcome {
        match self.admin.handle(request).await.unwrap() {
            AdminReply::MigrationOutcomes { mut outcomes } => outcomes.remove(0),
            other => panic!("{other:?}"),
        }
    }

    pub async fn info(&self) -> MigrationInfo {
        let call = AdminRequest::migration_list(vec![self.user.clone()], None, None);
        self.send(call).await.0.remove(0)
    }

    pub async fn send<T>(&self, call: AdminCall<T>) -> T {
        let reply = self.admin.handle(call.request).await.unwrap();
        call.decoder.decode(reply).unwrap()
    }

    /// Waits until the last command has succeeded or failed.
    pub async fn settled(&self) -> MigrationInfo {
        for _ in 0..4_000 {
            let info = self.info().await;
            if !info.pending {
                return info;
            }
            sleep(Duration::from_millis(200)).await;
        }
        panic!("still pending: {:?}", self.info().await);
    }

    pub async fn home(&self) -> AccountHome {
        let account = self.cluster.account_by_id(self.account).await;
        account.unwrap().unwrap().home
    }

    /// Checks that the account is in service at `home`, with exactly the mail of the ledger.
    pub async fn assert_intact(&self, home: &AccountHome, case: &str) {
        assert_eq!(self.home().await, *home, "{case}");
        let mail = self.mail.lock();
        let served = if home.is_here() { &mail.here } else { &mail.old };
        assert!(!mail.ledger.is_empty());
        assert_eq!(*served, mail.ledger, "{case}");
        assert_eq!(mail.is_exclusive, !home.is_here(), "{case}");
        assert_eq!(mail.refused_writes, 0, "{case}");
    }
}

impl Drop for World {
    fn drop(&mut self) {
        self.log_out();
    }
}

pub fn at_backend() -> AccountHome {
    AccountHome::Backend(ExternalHome { backend: "old".to_owned(), login: None })
}

pub async fn add_account(cluster: &MemoryCluster, user: &Address, home: AccountHome) -> AccountId {
    let account = NewAccount {
        address: user.clone(),
        credential: None,
        quota_storage_bytes: None,
        quota_messages: None,
    };
    let call = meta_command::add_account_with_home(account, home);
    cluster.write(call).await.unwrap().unwrap().id
}

/// The user, who adds and deletes messages wherever the account lives.
async fn work(cluster: MemoryCluster, account: AccountId, mail: Arc<Mutex<Mail>>) {
    let mut served = Instant::now();
    for message in 1_u64.. {
        let Some(record) = cluster.account_by_id(account).await.unwrap() else {
            return;
        };
        {
            let mail = &mut *mail.lock();
            mail.longest_switch = mail.longest_switch.max(served.elapsed());
            mail.refused_writes += u32::from(record.home.is_here() && mail.is_exclusive);
            let side = match record.home {
                AccountHome::Here => Some(&mut mail.here),
                AccountHome::Backend(_) => Some(&mut mail.old),
                AccountHome::Switching(_) => None,
            };
            if let Some(side) = side {
                served = Instant::now();
                for messages in [side, &mut mail.ledger] {
                    messages.insert(message);
                    messages.remove(&(message / 2));
                }
            }
        }
        sleep(STEP_TIME * 3 / 4).await;
    }
}

impl Node {
    fn service(&self, name: &str, (at, since): (Timestamp, Instant)) -> Arc<MigrationService> {
        let (directory, tables) = (Arc::new(self.clone()), Arc::new(self.clone()));
        let (engine, sessions) = (Box::new(self.clone()), Box::new(self.clone()));
        Arc::new(MigrationService {
            clock: Box::new(move || at.saturating_add(since.elapsed())),
            ..MigrationService::with(name.to_owned(), directory, tables, engine, sessions)
        })
    }

    /// Schedules a fault after `points` more points.
    pub fn set_trap(&self, points: u32, fault: Fault) {
        self.state.lock().trap = Some((points, fault));
    }

    /// Removes the trap; true if it has sprung.
    pub fn take_trap(&self) -> bool {
        self.state.lock().trap.take().is_none()
    }

    pub fn kill(&self) {
        self.state.lock().task.iter().for_each(AbortHandle::abort);
    }

    async fn thaw(&self) {
        let until = self.state.lock().frozen_until;
        if let Some(until) = until {
            sleep_until(until).await;
        }
    }

    /// A point at which the node may fail.
    async fn point(&self) -> Result<(), StoreError> {
        let fault = {
            let trap = &mut self.state.lock().trap;
            let sprung = trap.take_if(|(points, _)| *points == 0);
            trap.iter_mut().for_each(|(points, _)| *points -= 1);
            sprung.map(|(_, fault)| fault)
        };
        match fault {
            Some(Fault::Kill) => {
                self.kill();
                std::future::pending::<()>().await;
            }
            Some(Fault::Freeze(time)) => {
                self.state.lock().frozen_until = Some(Instant::now() + time);
            }
            Some(Fault::StoreError) => return Err(StoreError::Unavailable("no leader".to_owned())),
            None => {}
        }
        self.thaw().await;
        Ok(())
    }

    async fn write<T, E: From<StoreError>>(
        &self,
        write: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        self.point().await?;
        let result = write.await;
        self.point().await?;
        result
    }

    /// Changes the mail, as the account's shard would allow it for this token.
    fn fenced<T>(&self, token: u64, change: impl FnOnce(&mut Mail) -> T) -> Result<T, SyncError> {
        let mut mail = self.mail.lock();
        if token < mail.token {
            return Err(SyncError::Fenced);
        }
        mail.token = token;
        Ok(change(&mut mail))
    }
}

impl AccountDirectory for Node {
    fn command(&self, command: MetaCommand) -> StoreFuture<'_, MetaReply> {
        let write = async move { AccountDirectory::command(&self.cluster, command).await };
        self.write(write).boxed()
    }

    fn query(&self, query: MetaQuery) -> StoreFuture<'_, MetaAnswer> {
        async move {
            self.thaw().await;
            AccountDirectory::query(&self.cluster, query).await
        }
        .boxed()
    }
}

impl SharedTables for Node {
    fn update(
        &self,
        changes: Vec<(SharedTableId, Vec<u8>, SharedTableOp)>,
    ) -> StoreFuture<'_, Vec<SharedTableReply>> {
        let write = async move { self.cluster.update(changes).await };
        self.write(write).boxed()
    }

    fn get(&self, table: SharedTableId, key: Vec<u8>) -> StoreFuture<'_, Option<Vec<u8>>> {
        self.cluster.get(table, key)
    }

    fn scan(
        &self,
        table: SharedTableId,
        prefix: Vec<u8>,
        limit: u32,
    ) -> StoreFuture<'_, Vec<(Vec<u8>, Vec<u8>)>> {
        self.cluster.scan(table, prefix, limit)
    }

    fn scan_descending(
        &self,
        table: SharedTableId,
        keys: Range<Vec<u8>>,
        limit: u32,
    ) -> StoreFuture<'_, TablePage> {
        self.cluster.scan_descending(table, keys, limit)
    }
}

impl SessionCloser for Node {
    fn close<'a>(&'a self, account: &'a AccountRecord) -> BoxFuture<'a, Result<(), String>> {
        assert!(matches!(account.home, AccountHome::Switching(_)));
        async move { self.point().await.map_err(|error| error.to_string()) }.boxed()
    }

    fn unreachable_node<'a>(&'a self, _: &'a AccountRecord) -> BoxFuture<'a, Option<String>> {
        std::future::ready(self.mail.lock().unreachable_node.clone()).boxed()
    }
}

impl Engine for Node {
    fn open(
        &self,
        _: AccountId,
        source: &Source,
        options: SyncOptions,
    ) -> Result<Box<dyn AccountEngine>, SyncError> {
        assert_eq!(source.password.as_ref().unwrap().reveal(), PASSWORD);
        Ok(Box::new(Connection(self.clone(), options)))
    }

    fn survey<'a>(
        &'a self,
        _: AccountId,
        _: &'a Source,
    ) -> BoxFuture<'a, Result<Survey, SyncError>> {
        async { Ok(Survey::default()) }.boxed()
    }

    fn survey_names<'a>(
        &'a self,
        _: AccountId,
        _: &'a Source,
    ) -> BoxFuture<'a, Result<NameSurvey, SyncError>> {
        async { Ok(NameSurvey::default()) }.boxed()
    }

    fn release(&self, _: AccountId, token: u64) -> BoxFuture<'_, Result<(), SyncError>> {
        let write = async move { self.fenced(token, |mail| mail.is_exclusive = false) };
        self.write(write).boxed()
    }

    fn purge_retained(&self, _: AccountId) -> BoxFuture<'_, Result<(), SyncError>> {
        self.write(async {
            self.mail.lock().is_purged = true;
            self.mail.lock().retained = RetainedMail::default();
            Ok(())
        })
        .boxed()
    }

    fn count_retained(&self, _: AccountId) -> BoxFuture<'_, Result<RetainedMail, SyncError>> {
        let retained = self.mail.lock().retained;
        async move { Ok(retained) }.boxed()
    }

    fn train_filter(&self, _: AccountId) -> StoreFuture<'_, usize> {
        self.mail.lock().trainings += 1;
        async { Ok(0) }.boxed()
    }

    fn forget(&self, _: AccountId) -> BoxFuture<'_, Result<(), SyncError>> {
        self.write(async {
            self.mail.lock().has_checkpoint = false;
            Ok(())
        })
        .boxed()
    }
}

struct Connection(Node, SyncOptions);

impl Connection {
    async fn step(&self, step: Step) -> Result<SyncReport, SyncError> {
        let Connection(node, options) = self;
        let trouble = node.fenced(options.fencing_token, |mail| {
            mail.steps.push(step);
            mail.exceptions.clone_from(&options.exceptions);
            mail.trouble.filter(|(troubled, _)| *troubled == step)
        })?;
        sleep(STEP_TIME).await;
        let mut report = SyncReport {
            exceptions: options.exceptions.clone(),
            colleagues: node.mail.lock().colleagues.clone(),
            ..SyncReport::default()
        };
        match trouble.map(|(_, trouble)| trouble) {
            Some(Trouble::Down) => return Err(SyncError::Unavailable("refused".to_owned())),
            Some(Trouble::WrongPassword) => return Err(SyncError::Login("wrong".to_owned())),
            Some(Trouble::Hangs) => std::future::pending::<()>().await,
            Some(Trouble::BadMessage) => {
                let folder = "INBOX".to_owned();
                report.fail(SyncItem::Message { folder, uid: 7 }, "no body");
            }
            Some(Trouble::Slow) => {
                for copied in (100..=1_000).step_by(100) {
                    options.progress.update(|progress| {
                        (progress.messages_total, progress.messages_done) = (1_000, copied);
                        (progress.copied, progress.copied_bytes) = (copied, copied * 10);
                    });
                    sleep(Duration::from_secs(1)).await;
                }
                report.copied_bytes = 10_000;
            }
            None => {}
        }
        let apply = |mail: &mut Mail| {
            (mail.has_checkpoint, mail.is_exclusive) = (true, step != Step::Stragglers);
            if step.is_mirroring() {
                mail.here = mail.old.clone();
            } else {
                mail.here.extend(mail.old.difference(&mail.copied));
            }
            if step == Step::SyncBack {
                mail.old = mail.here.clone();
            }
            mail.copied = mail.old.clone();
            mail.retained.lost += std::mem::take(&mut mail.removals);
        };
        node.write(async { node.fenced(options.fencing_token, apply) }).await?;
        if step == Step::SyncBack {
            report.messages = node.mail.lock().here.len() as u64;
        }
        Ok(report)
    }
}

impl AccountEngine for Connection {
    fn run(&mut self, step: Step) -> BoxFuture<'_, Result<SyncReport, SyncError>> {
        self.step(step).boxed()
    }

    fn disconnect(&mut self) -> BoxFuture<'_, ()> {
        async {}.boxed()
    }
}
