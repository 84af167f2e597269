//! Several nodes on one in-memory store, with paused time.

mod trial_logins;

use mailrook_admin_types::{AccountSyncOutcome, AccountSyncSelection, AccountSyncStatus};
use mailrook_shared_state::table_ids::LDAP_SYNC;
use mailrook_store_api::meta::{MetaCommand, NewAccount};
use mailrook_store_memory::MemoryCluster;
use mailrook_test_ldap::{MemorySource, user};
use mailrook_types::{Address, Domain};
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep},
};

use super::{
    lease::LEASE,
    state::{STATE_KEY, State},
    *,
};

const INTERVAL: Duration = Duration::from_secs(600);

struct Site {
    store: MemoryCluster,
    epoch: (Timestamp, Instant),
}

/// Node with its own view of LDAP.
struct Node {
    service: Arc<SyncService>,
    source: Arc<MemorySource>,
    origin: Arc<Mutex<SettingsOrigin>>,
    task: JoinHandle<()>,
}

impl Site {
    async fn new() -> Site {
        let store = MemoryCluster::new();
        let add = MetaCommand::AddDomain(Domain::parse("example.org").unwrap());
        AccountDirectory::command(&store, add).await.unwrap();
        let epoch = (Timestamp::now(), Instant::now());
        Site { store, epoch }
    }

    /// Starts a node whose settings have this digest, and whose source lists these users.
    fn start(&self, name: &str, digest: &str, users: &[&str]) -> Node {
        let source = Arc::new(MemorySource::new());
        let entry = |name: &&str| user(name, &format!("{name}@example.org"));
        source.update(|snapshot| snapshot.users = users.iter().map(entry).collect());
        let settings = SyncSettings {
            interval: INTERVAL,
            digest: digest.to_owned(),
            disable_percent_max: 10,
            group_domain: None,
            report_missing_members: true,
            is_changed: false,
            hang_after_first_write: false,
        };
        let store = Arc::new(self.store.clone());
        let mut service = SyncService::new(
            name.to_owned(),
            settings,
            Arc::clone(&source) as _,
            Arc::clone(&store) as _,
            Arc::clone(&store) as _,
            RenameServices::without_migrations(store),
        );
        let (base, since) = self.epoch;
        service.clock = Box::new(move || base.saturating_add(since.elapsed()));
        let origin = Arc::new(Mutex::new(SettingsOrigin::Node));
        let read = Arc::clone(&origin);
        let service = service.with_origin(move || Box::pin(std::future::ready(Ok(*read.lock()))));
        let service = Arc::new(service);
        let task = tokio::spawn(Arc::clone(&service).run(ShutdownSignal::never()));
        Node { service, source, origin, task }
    }

    async fn status(&self) -> AccountSyncStatus {
        let stored = SharedTables::get(&self.store, LDAP_SYNC, STATE_KEY.to_vec());
        let now = self.epoch.0.saturating_add(self.epoch.1.elapsed());
        State::decode(stored.await.unwrap().as_deref()).into_status(now)
    }

    async fn is_enabled(&self, name: &str) -> Option<bool> {
        let address = Address::parse(&format!("{name}@example.org")).unwrap();
        let record = self.store.account_by_address(&address).await.unwrap();
        record.map(|record| record.enabled)
    }
}

impl Node {
    async fn sync_with(&self, options: AccountSyncOptions) -> AccountSyncRun {
        let mut reply = self.service.start(options).await.unwrap();
        loop {
            reply = match reply {
                AccountSyncReply::Run(run) => return run,
                AccountSyncReply::Pending { id, .. } => self.service.poll(id).await.unwrap(),
                other => panic!("{other:?}"),
            };
        }
    }

    async fn sync(&self) -> AccountSyncRun {
        self.sync_with(AccountSyncOptions::default()).await
    }
}

#[tokio::test(start_paused = true)]
async fn the_schedule_begins_with_the_first_requested_sync_and_stays_on_its_node() {
    let site = Site::new().await;
    let nodes = ["n1", "n2"].map(|name| site.start(name, "a", &["ann"]));
    let preview = AccountSyncOptions { dry_run: true, ..AccountSyncOptions::default() };
    let preview = nodes[1].sync_with(preview).await;
    assert_eq!(preview.report.counts["account_added"], 1);
    sleep(INTERVAL * 2).await;
    assert_eq!(site.is_enabled("ann").await, None);
    assert_eq!(site.status().await, AccountSyncStatus::default());

    let run = nodes[1].sync().await;
    assert_eq!(site.is_enabled("ann").await, Some(true));
    let stored = fetch_last_result(&site.store).await.unwrap();
    assert_eq!(stored.last_run, Some(run));
    sleep(INTERVAL * 3 + INTERVAL / 2).await;
    assert_eq!(nodes.map(|node| node.source.snapshots()), [0, 5]);
    let elsewhere = fetch_status(&site.store, &site.store, false).await;
    assert!(elsewhere.unwrap().unwrap().last_success.is_some());
}

#[tokio::test(start_paused = true)]
async fn a_slow_sync_keeps_its_lease_and_a_killed_one_is_repeated_elsewhere() {
    let site = Site::new().await;
    let [first, second] = ["n1", "n2"].map(|name| site.start(name, "a", &["ann"]));
    first.source.set_delay(INTERVAL);
    let reply = first.service.start(AccountSyncOptions::default()).await;
    let Ok(AccountSyncReply::Pending { id, .. }) = reply else {
        panic!("{reply:?}");
    };
    sleep(LEASE * 10).await;
    assert_eq!(site.status().await.running_on.as_deref(), Some("n1"));
    assert_eq!(second.source.snapshots(), 0);

    first.task.abort();
    sleep(LEASE + Duration::from_secs(2)).await;
    assert_eq!(site.is_enabled("ann").await, Some(true));
    assert_eq!(site.status().await.last_run.unwrap().node, "n2");
    let lost = first.service.poll(id).await;
    assert_eq!(lost, Err(SyncServiceError::Interrupted));
}

#[tokio::test(start_paused = true)]
async fn restarted_service_runs_requested_syncs() {
    let site = Site::new().await;
    let node = site.start("n1", "a", &["ann"]);
    sleep(Duration::from_secs(1)).await;
    // Drops the future of `run`, as a panic does.
    node.task.abort();
    tokio::spawn(Arc::clone(&node.service).run(ShutdownSignal::never()));
    node.sync().await;
    assert_eq!(site.is_enabled("ann").await, Some(true));
}

#[tokio::test(start_paused = true)]
async fn a_requested_sync_waits_for_a_running_one() {
    let site = Site::new().await;
    let [first, second] = ["n1", "n2"].map(|name| site.start(name, "a", &["ann"]));
    first.source.set_delay(LEASE * 10);
    let options = AccountSyncOptions::default();
    first.service.start(options).await.unwrap();
    let report = second.sync().await.report;
    assert_eq!(report.summary(), "completed; changes: 0, problems: 0");
    assert_eq!(site.is_enabled("ann").await, Some(true));
}

#[tokio::test(start_paused = true)]
async fn a_node_with_other_settings_stands_back_until_it_is_alone() {
    let site = Site::new().await;
    let usual = site.start("n1", "a", &["ann", "bob"]);
    let odd = site.start("n2", "b", &["ann"]);
    usual.sync().await;
    // Failures of the usual node do not hand the job to the odd one.
    usual.source.set_outage(true);
    sleep(INTERVAL * 5).await;
    assert_eq!(odd.source.snapshots(), 0);
    let status = site.status().await;
    assert!(status.is_stale);
    let outcome = status.last_run.unwrap().report.outcome;
    assert_eq!(outcome, AccountSyncOutcome::Failed);

    usual.task.abort();
    sleep(INTERVAL * 4).await;
    assert_eq!(site.is_enabled("bob").await, Some(false));
    assert!(!site.status().await.is_stale);
    let returned = site.start("n1", "a", &["ann", "bob"]);
    sleep(INTERVAL * 5).await;
    assert_eq!(returned.source.snapshots(), 0);
    returned.sync().await;
    sleep(INTERVAL * 5).await;
    assert_eq!(site.is_enabled("bob").await, Some(true));
}

#[tokio::test(start_paused = true)]
async fn site_settings_take_over_at_once_and_an_override_never_takes_back() {
    let site = Site::new().await;
    let forgotten = site.start("n1", "a", &["ann", "bob"]);
    *forgotten.origin.lock() = SettingsOrigin::Override;
    forgotten.sync().await;
    let current = site.start("n2", "b", &["ann"]);
    *current.origin.lock() = SettingsOrigin::Site;
    sleep(LEASE).await;
    assert_eq!(site.is_enabled("bob").await, Some(false));

    current.task.abort();
    sleep(INTERVAL * 10).await;
    assert!(forgotten.sync().await.report.error.unwrap().contains("overrides"));
    assert_eq!(site.is_enabled("bob").await, Some(false));
}

#[tokio::test(start_paused = true)]
async fn outdated_settings_end_a_sync_and_prevent_the_next() {
    let site = Site::new().await;
    let node = site.start("n1", "a", &["ann"]);
    node.source.set_delay(LEASE);
    node.service.start(AccountSyncOptions::default()).await.unwrap();
    *node.origin.lock() = SettingsOrigin::Outdated;
    sleep(INTERVAL * 5).await;
    assert!(node.sync().await.report.error.unwrap().contains("current site settings"));
    assert_eq!(site.is_enabled("ann").await, None);

    *node.origin.lock() = SettingsOrigin::Site;
    sleep(LEASE * 2).await;
    assert_eq!(site.is_enabled("ann").await, Some(true));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_cannot_reach_ldap_leaves_the_job_to_another() {
    let site = Site::new().await;
    let [first, second] = ["n1", "n2"].map(|name| site.start(name, "a", &["ann"]));
    first.source.set_outage(true);
    let report = first.sync().await.report;
    assert_eq!(report.outcome, AccountSyncOutcome::Failed);
    sleep(Duration::from_secs(70)).await;
    assert_eq!(site.is_enabled("ann").await, Some(true));
    sleep(INTERVAL * 2).await;
    assert_eq!(second.source.snapshots(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_requested_sync_fails_while_the_store_is_unreachable() {
    let site = Site::new().await;
    let node = site.start("n1", "a", &["ann"]);
    site.store.set_reachable(false);
    let report = node.sync().await.report;
    assert_eq!(report.outcome, AccountSyncOutcome::Failed);
    assert_eq!(node.source.snapshots(), 0);
}

#[tokio::test(start_paused = true)]
async fn the_explanation_names_the_local_obstacle() {
    let site = Site::new().await;
    let node = site.start("n1", "a", &["ann", "bob"]);
    let stranger = user("eve", "eve@elsewhere.test");
    node.source.update(|snapshot| snapshot.users.push(stranger));
    let bob = Address::parse("bob@example.org").unwrap();
    let add = MetaCommand::AddAccount(NewAccount {
        address: bob.clone(),
        credential: None,
        quota_storage_bytes: None,
        quota_messages: None,
    });
    AccountDirectory::command(&site.store, add).await.unwrap();
    let expect = async |login: &str, ok: bool, text: &str| {
        let steps = node.service.explain(login, None).await;
        let is_found = (steps.iter()).any(|step| step.ok == ok && step.result.contains(text));
        assert!(is_found, "{text}: {steps:#?}");
    };
    expect("ann", false, "there is no account ann@example.org").await;
    expect("ann", true, "account added ann@example.org").await;
    expect("bob", false, "--adopt bob@example.org").await;
    expect("eve", false, "mailrook domain add elsewhere.test").await;

    let adopt = AccountSyncOptions {
        adopt: Some(AccountSyncSelection::Only(vec![bob])),
        ..AccountSyncOptions::default()
    };
    node.sync_with(adopt).await;
    expect("bob", true, "bob@example.org is synced and enabled").await;
    expect("bob", true, "nothing would change").await;
    node.source.update(|snapshot| drop(snapshot.users.remove(0)));
    expect("ann@example.org", true, "account disabled ann@").await;
    node.sync().await;
    expect("ann@example.org", false, "ann@example.org is disabled").await;
}
