//! Moves after a recovery that leaves the directory and each shard at any earlier position.

mod reconciler;

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use futures::FutureExt;
use mailrook_control::{AccountMover, SlotMover};
use mailrook_kv::{KvStore, MemorySnapshot, MemoryStore, ReadView, StateMachine, WriteOverlay};
use mailrook_mailbox::{
    AccountAdminOperation, AccountCommand, AccountMoveStage, AccountOperation, MailboxStatus,
    QuotaLimit, ShardAnswer, ShardCommand, ShardQuery, ShardReply, ShardStateMachine,
    SharedTableId, check_invariants, execute_query, limits::SKIPPED_IDS, slot_of_table_key,
};
use mailrook_meta::{
    AccountCopyProgress, IDS_SKIPPED, MetaAnswer, MetaCommand, MetaQuery, MetaReply,
    MetaStateMachine, NewAccount, answer_query, meta_command, meta_query,
};
use mailrook_store_api::{AccountDirectory, DirectoryCalls, Mailstore, StoreError, StoreFuture};
use mailrook_store_client::{ShardClient, request_repair_move};
use mailrook_types::{AccountId, Address, Domain, OperationId, ShardId, StoreClientId, Timestamp};
use parking_lot::Mutex;

use crate::moves::{
    accounts::{add_account, ask_for, inbox, shard_of},
    edges::{append, due, mover},
    rig::Cluster,
};

const NOW_MS: i64 = 1_800_000_000_000;

/// Maximum number of mover runs until no move is due.
const RUNS_MAX: usize = 12;

/// States of the directory and of shards 1 and 2, oldest first.
type Histories = [Vec<MemorySnapshot>; 3];

/// Directory and two shards in memory, which keep every state that they have had, and their clock.
struct Site(Mutex<Histories>, AtomicI64);

impl Site {
    fn at(states: [MemorySnapshot; 3], now_ms: i64) -> Arc<Site> {
        Arc::new(Site(Mutex::new(states.map(|state| vec![state])), now_ms.into()))
    }

    fn now_ms(&self) -> i64 {
        self.1.load(Ordering::SeqCst)
    }

    fn new() -> Arc<Site> {
        let site = Site::at(Default::default(), NOW_MS);
        site.change_directory(&MetaCommand::SetShards(vec![ShardId(1), ShardId(2)]));
        site.change_directory(&MetaCommand::RaiseFeatureLevel { to: 16 });
        site
    }

    /// Returns a site in the same state, without the earlier ones.
    fn without_history(&self) -> Arc<Site> {
        Site::at([0, 1, 2].map(|group| self.state(ShardId(group))), self.now_ms())
    }

    /// Returns every combination of positions, as `recover` leaves it.
    fn recoveries(&self) -> Vec<([usize; 3], Arc<Site>)> {
        let [directories, firsts, seconds] = self.0.lock().clone();
        let mut all = Vec::new();
        for (i, directory) in directories.iter().enumerate() {
            for (j, first) in firsts.iter().enumerate() {
                for (k, second) in seconds.iter().enumerate() {
                    let site =
                        Site::at([directory.clone(), first.clone(), second.clone()], self.now_ms());
                    site.change_directory(&MetaCommand::SkipIds { by: IDS_SKIPPED });
                    all.push(([i, j, k], site));
                }
            }
        }
        all
    }

    fn state(&self, group: ShardId) -> MemorySnapshot {
        self.0.lock()[group.0 as usize].last().unwrap().clone()
    }

    fn apply(&self, group: ShardId, machine: &dyn StateMachine, command: &[u8]) -> Vec<u8> {
        let before = self.state(group);
        let mut view = WriteOverlay::new(&before as &dyn ReadView);
        let applied = machine.apply(&mut view, self.now_ms(), command).unwrap();
        let store = MemoryStore::from(before.clone());
        store.write(view.into_batch()).unwrap();
        let after = store.snapshot();
        if after != before {
            self.0.lock()[group.0 as usize].push(after);
        }
        applied.reply
    }

    fn change_directory(&self, command: &MetaCommand) -> MetaReply {
        let reply = self.apply(ShardId::META, &MetaStateMachine, &command.encode());
        MetaReply::decode(&reply).unwrap()
    }

    fn change_shard(&self, shard: ShardId, command: &ShardCommand) -> ShardReply {
        ShardReply::decode(&self.apply(shard, &ShardStateMachine, &command.encode())).unwrap()
    }

    fn ask(&self, shard: ShardId, query: &ShardQuery) -> ShardAnswer {
        execute_query(&self.state(shard), self.now_ms(), query).unwrap()
    }

    fn add_account(&self) -> AccountId {
        self.change_directory(&MetaCommand::AddDomain(Domain::parse("example.test").unwrap()));
        let new = NewAccount {
            address: Address::parse("someone@example.test").unwrap(),
            credential: None,
            quota_storage_bytes: None,
            quota_messages: None,
        };
        let MetaReply::Account(record) = self.change_directory(&MetaCommand::AddAccount(new))
        else {
            panic!("cannot add the account");
        };
        let op =
            OperationId { client: StoreClientId(1), sequence: 1, number: 1, lowest_unanswered: 1 };
        let create =
            AccountAdminOperation::Create { mailboxes: Vec::new(), quota: QuotaLimit::default() };
        let operation = AccountOperation::Account(create);
        let command = ShardCommand::Account(AccountCommand { account: record.id, op, operation });
        self.change_shard(record.shard, &command);
        record.id
    }

    async fn shard_of(&self, account: AccountId) -> ShardId {
        self.account_by_id(account).await.unwrap().unwrap().shard
    }

    fn inbox_on(&self, shard: ShardId, account: AccountId) -> Option<MailboxStatus> {
        match self.ask(shard, &ShardQuery::Status { account, mailbox: inbox() }) {
            ShardAnswer::Status(status) => Some(status),
            _ => None,
        }
    }

    /// Status of INBOX on the shard that the directory names.
    async fn served_inbox(&self, account: AccountId) -> Option<MailboxStatus> {
        self.inbox_on(self.shard_of(account).await, account)
    }

    fn has_full_copy(&self, shard: ShardId, account: AccountId) -> bool {
        match self.ask(shard, &ShardQuery::AccountMoveProgress { account }) {
            ShardAnswer::AccountMoveProgress(Some(progress)) if !progress.stage.is_served() => {
                matches!(progress.stage, AccountMoveStage::Fenced(_) | AccountMoveStage::Complete)
            }
            _ => self.inbox_on(shard, account).is_some(),
        }
    }

    async fn request_move(&self, account: AccountId) {
        let to = ShardId(3 - self.shard_of(account).await.0);
        self.change_directory(&MetaCommand::MoveAccounts { accounts: vec![account], to });
    }
}

impl AccountDirectory for Site {
    fn command(&self, command: MetaCommand) -> StoreFuture<'_, MetaReply> {
        async move { Ok(self.change_directory(&command)) }.boxed()
    }

    fn query(&self, query: MetaQuery) -> StoreFuture<'_, MetaAnswer> {
        async move { Ok(answer_query(&self.state(ShardId::META), self.now_ms(), &query).unwrap()) }
            .boxed()
    }
}

impl ShardClient for Site {
    fn shard_command(&self, shard: ShardId, command: ShardCommand) -> StoreFuture<'_, ShardReply> {
        async move { Ok(self.change_shard(shard, &command)) }.boxed()
    }

    fn shard_query(&self, shard: ShardId, query: ShardQuery) -> StoreFuture<'_, ShardAnswer> {
        async move { Ok(self.ask(shard, &query)) }.boxed()
    }

    fn log_time(&self, _group: ShardId) -> StoreFuture<'_, Timestamp> {
        async { Ok(Timestamp(self.now_ms())) }.boxed()
    }
}

fn account_mover(site: &Arc<Site>) -> AccountMover {
    AccountMover {
        directory: Arc::clone(site) as _,
        shards: Arc::clone(site) as _,
        retention: Duration::ZERO,
        throttle: Arc::default(),
    }
}

fn slot_mover(site: &Arc<Site>) -> SlotMover {
    SlotMover { directory: Arc::clone(site) as _, shards: Arc::clone(site) as _, slots_per_move: 1 }
}

async fn finish_moves(mover: &AccountMover, case: &str) {
    for _ in 0..RUNS_MAX {
        let Some(next) = due(mover).await.pop() else {
            return;
        };
        let advanced = mover.advance(&next).await;
        assert!(advanced.is_ok(), "{case}: {advanced:?}");
    }
    panic!("{case}: the moves do not end");
}

#[tokio::test]
async fn account_is_served_after_a_recovery_at_any_positions() {
    let site = Site::new();
    let account = site.add_account();
    let original = site.served_inbox(account).await.unwrap();
    let site = site.without_history();
    // To the other shard and back.
    for _ in 0..2 {
        site.request_move(account).await;
        finish_moves(&account_mover(&site), "before the recovery").await;
    }
    let mut recreated = 0;
    for (positions, site) in site.recoveries() {
        let case = format!("directory and shards at {positions:?}");
        let had_copy = [1, 2].into_iter().any(|shard| site.has_full_copy(ShardId(shard), account));
        let mover = account_mover(&site);
        let had_move = !due(&mover).await.is_empty();
        finish_moves(&mover, &case).await;
        if !had_move && site.served_inbox(account).await.is_none() {
            // A store client makes this request, which no pause may stop.
            let to = ShardId(3 - site.shard_of(account).await.0);
            mover.throttle.set_paused(true);
            request_repair_move(&*site, account, to).await.unwrap();
            finish_moves(&mover, &case).await;
        }
        let Some(served) = site.served_inbox(account).await else {
            panic!("{case}: the account is not served");
        };
        if had_copy {
            assert_eq!(served.id, original.id, "{case}");
        } else {
            recreated += 1;
            assert!(served.id.0 > original.id.0 + SKIPPED_IDS, "{case}");
            assert!(served.uid_validity.get() > original.uid_validity.get(), "{case}");
            assert!(served.highest_modseq > original.highest_modseq, "{case}");
        }
        for shard in [1, 2] {
            let violations = check_invariants(&site.state(ShardId(shard))).unwrap();
            assert_eq!(violations, Vec::<String>::new(), "{case}");
        }
    }
    assert!(recreated > 0);
}

#[tokio::test]
async fn source_skips_the_uids_of_a_target_that_lost_the_account() {
    let site = Site::new();
    let account = site.add_account();
    let original = site.served_inbox(account).await.unwrap();
    let target = ShardId(3 - site.shard_of(account).await.0);
    let before = site.state(target);
    site.request_move(account).await;
    let keeping = AccountMover { retention: Duration::from_secs(3600), ..account_mover(&site) };
    finish_moves(&keeping, "before the recovery").await;
    site.0.lock()[target.0 as usize].push(before);
    finish_moves(&account_mover(&site), "after the recovery").await;
    let served = site.served_inbox(account).await.unwrap();
    assert_eq!(served.id, original.id);
    assert!(served.uid_next.get() > original.uid_next.get());
}

#[tokio::test]
async fn recorded_slot_move_ends_after_a_recovery_at_any_positions() {
    let site = Site::new().without_history();
    let (table, key) = (SharedTableId(1), b"key".to_vec());
    let slot = slot_of_table_key(table, &key);
    let map = site.read(meta_query::slot_map()).await.unwrap().unwrap();
    let (from, none) = (map.shard_of(slot), BTreeSet::new());
    let to = ShardId(3 - from.0);
    let begin = meta_command::begin_slot_move(map.epoch(), vec![slot], from, to);
    site.write(begin).await.unwrap().unwrap();
    assert!(slot_mover(&site).run_next_move(&none, &none).await.unwrap());
    for (positions, site) in site.recoveries() {
        if site.read(meta_query::slot_move()).await.unwrap().is_none() {
            continue;
        }
        let moved = slot_mover(&site).run_next_move(&none, &none).await;
        assert!(matches!(moved, Ok(true)), "{positions:?}: {moved:?}");
        let get = ShardQuery::TableGet { table, key: key.clone() };
        assert_ne!(site.ask(to, &get), ShardAnswer::SlotNotHere, "{positions:?}");
        assert_eq!(site.ask(from, &get), ShardAnswer::SlotNotHere, "{positions:?}");
    }
}

#[tokio::test]
async fn slot_moves_to_a_shard_that_has_it_from_a_lost_move() {
    let site = Site::new();
    let map = site.read(meta_query::slot_map()).await.unwrap().unwrap();
    let (from, none) = (map.shard_of(0), BTreeSet::new());
    let to = ShardId(3 - from.0);
    let before = [ShardId::META, from].map(|group| (group, site.state(group)));
    for _ in 0..2 {
        let begin = meta_command::begin_slot_move(map.epoch(), vec![0], from, to);
        site.write(begin).await.unwrap().unwrap();
        assert!(slot_mover(&site).run_next_move(&none, &none).await.unwrap());
        assert_eq!(site.read(meta_query::slot_map()).await.unwrap().unwrap().shard_of(0), to);
        before
            .iter()
            .for_each(|(group, state)| site.0.lock()[group.0 as usize].push(state.clone()));
        site.change_directory(&MetaCommand::SkipIds { by: IDS_SKIPPED });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn client_requests_the_repair_of_an_account_that_its_new_shard_lacks() {
    let cluster = Cluster::new(1).await;
    let client = cluster.client(cluster.ids()[0]);
    let account = add_account(&client).await.id;
    append(&client, account, "one").await;
    let home = shard_of(&client, account).await;
    ask_for(&client, account).await;
    // Only the directory has the move's steps.
    let mover = mover(&client);
    let id = due(&mover).await[0].id;
    let progress = AccountCopyProgress { is_open_at_target: true, ..Default::default() };
    for call in [
        meta_command::claim_move(id, 0),
        meta_command::commit_move(id, 1, false),
        meta_command::save_copy_progress(id, 1, progress),
    ] {
        mover.directory.write(call).await.unwrap().unwrap();
    }
    assert_eq!(due(&mover).await, []);

    mover.throttle.set_paused(true);
    let impatient = cluster.impatient();
    let store: &dyn Mailstore = &impatient;
    let missing = store.status(account, inbox()).await;
    assert!(matches!(missing, Err(StoreError::Unavailable(_))), "{missing:?}");
    finish_moves(&mover, "after the request").await;
    assert_eq!(shard_of(&client, account).await, home);
    assert_eq!(store.status(account, inbox()).await.unwrap().unwrap().messages, 1);
    cluster.end().await;
}
