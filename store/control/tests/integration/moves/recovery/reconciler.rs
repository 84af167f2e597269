//! The reconciliation that follows a recovery.

use mailrook_control::{Reconciler, UnreconciledAccounts};
use mailrook_mailbox::{
    AccountMoveCommand, AccountMoveProgress, AccountMoveStep, AppendBatch, BodySource, NewMessage,
    SharedTableCommand, SharedTableOp, shard_query,
};
use mailrook_recovery_state::UNRECONCILED;
use mailrook_store_client::ShardCalls;
use mailrook_store_memory::MemoryCluster;
use mailrook_types::Flags;

use super::*;
use crate::moves::accounts::message;

const SHARDS: [ShardId; 2] = [ShardId(1), ShardId(2)];

fn first_operation(client: u64) -> OperationId {
    OperationId { client: StoreClientId(client), sequence: 1, number: 1, lowest_unanswered: 1 }
}

impl Site {
    /// Adds a message on the shard that the directory names, a millisecond after the last.
    async fn append(&self, account: AccountId) {
        let now_ms = self.1.fetch_add(1, Ordering::SeqCst) + 1;
        let prepared = message(&now_ms.to_string());
        let messages = vec![NewMessage {
            body: prepared.to_new_body(BodySource::Inline(prepared.chunks().to_vec())),
            prefix: Vec::new(),
            internal_date: Timestamp(0),
            flags: Flags::default(),
        }];
        let operation = AccountOperation::Append(AppendBatch { mailbox: inbox(), messages });
        let op = first_operation(now_ms.unsigned_abs());
        let command = ShardCommand::Account(AccountCommand { account, op, operation });
        let reply = self.change_shard(self.shard_of(account).await, &command);
        assert!(matches!(reply, ShardReply::Account(Ok(_))), "{reply:?}");
    }

    fn progress(&self, shard: ShardId, account: AccountId) -> Option<AccountMoveProgress> {
        match self.ask(shard, &ShardQuery::AccountMoveProgress { account }) {
            ShardAnswer::AccountMoveProgress(progress) => progress,
            other => panic!("{other:?}"),
        }
    }

    /// Counts the messages of a full copy, even if it is offline.
    fn messages_on(&self, shard: ShardId, account: AccountId) -> Option<u64> {
        let site = self.without_history();
        if let Some(AccountMoveProgress { token, .. }) = site.progress(shard, account) {
            for step in [AccountMoveStep::Open, AccountMoveStep::Return] {
                let command = AccountMoveCommand { account, token, step, cursor: Vec::new() };
                site.change_shard(shard, &ShardCommand::MoveAccount(command));
            }
        }
        site.inbox_on(shard, account).map(|status| status.messages)
    }

    async fn mark_recovery(&self) {
        UNRECONCILED.put(self, Some(&Timestamp(self.now_ms()))).await.unwrap();
    }

    fn roll_back(&self, shard: ShardId, state: MemorySnapshot) {
        self.0.lock()[shard.0 as usize].push(state);
        self.change_shard(shard, &ShardCommand::SkipNumbers);
    }
}

/// Alternates between the reconciler and the mover, until the recovery's mark is gone.
async fn reconcile(site: &Arc<Site>, case: &str) {
    let remove = |address| -> StoreFuture<'_, ()> { panic!("{case}: {address} is removed") };
    let reconciler = Reconciler {
        directory: Arc::clone(site) as _,
        shards: Arc::clone(site) as _,
        mailstore: &MemoryCluster::new(),
        remove: &remove,
    };
    let mut left = UnreconciledAccounts::default();
    for _ in 0..RUNS_MAX {
        let passed = reconciler.run(&mut left).await;
        assert!(passed.is_ok(), "{case}: {passed:?}");
        finish_moves(&account_mover(site), case).await;
        if UNRECONCILED.get(&**site).await.unwrap().is_none() {
            return;
        }
    }
    panic!("{case}: the reconciliation does not end");
}

#[tokio::test]
async fn newest_copy_is_served_after_a_recovery_at_any_positions() {
    let site = Site::new();
    let account = site.add_account();
    let site = site.without_history();
    site.append(account).await;
    // To the other shard and back.
    for _ in 0..2 {
        site.request_move(account).await;
        finish_moves(&account_mover(&site), "before the recovery").await;
        site.append(account).await;
    }
    for (positions, site) in site.recoveries() {
        let case = format!("directory and shards at {positions:?}");
        let copies = SHARDS.map(|shard| site.messages_on(shard, account));
        let Some(most) = copies.into_iter().flatten().max() else { continue };
        site.mark_recovery().await;
        reconcile(&site, &case).await;
        if site.served_inbox(account).await.is_none() {
            // A store client makes this request.
            let to = ShardId(3 - site.shard_of(account).await.0);
            request_repair_move(&*site, account, to).await.unwrap();
            finish_moves(&account_mover(&site), &case).await;
        }
        let served = site.served_inbox(account).await;
        assert_eq!(served.map(|status| status.messages), Some(most), "{case}");
        let progress = site.progress(site.shard_of(account).await, account);
        assert!(progress.is_none_or(|of| of.stage == AccountMoveStage::Served), "{case}");
    }
}

/// Returns a site whose directory and source have lost a move, after which the account got two
/// messages. The shards are the source and the target.
async fn with_lost_move() -> (Arc<Site>, AccountId, [ShardId; 2]) {
    let site = Site::new();
    let account = site.add_account();
    let from = site.shard_of(account).await;
    let (directory, source) = (site.state(ShardId::META), site.state(from));
    site.request_move(account).await;
    finish_moves(&account_mover(&site), "before the recovery").await;
    site.append(account).await;
    site.append(account).await;
    site.0.lock()[0].push(directory);
    site.change_directory(&MetaCommand::SkipIds { by: IDS_SKIPPED });
    site.roll_back(from, source);
    site.mark_recovery().await;
    (site, account, [from, ShardId(3 - from.0)])
}

#[tokio::test]
async fn adopted_copy_reuses_no_number_of_the_older_one() {
    let (site, account, [_, to]) = with_lost_move().await;
    let seen = site.served_inbox(account).await.unwrap();
    reconcile(&site, "unchanged source").await;
    assert_eq!(site.shard_of(account).await, to);
    let served = site.served_inbox(account).await.unwrap();
    assert_eq!((seen.messages, served.messages), (0, 2));
    assert!(served.uid_validity.get() > seen.uid_validity.get());
    assert!(served.highest_modseq > seen.highest_modseq);
}

#[tokio::test]
async fn source_is_kept_offline_after_an_adoption() {
    let (site, account, [from, to]) = with_lost_move().await;
    reconcile(&site, "unchanged source").await;
    assert_eq!(site.shard_of(account).await, to);
    assert_eq!(site.inbox_on(from, account), None);
    assert_eq!(site.messages_on(from, account), Some(0));
}

#[tokio::test]
async fn cancelled_move_does_not_hide_the_newer_copy() {
    let (site, account, [_, to]) = with_lost_move().await;
    site.request_move(account).await;
    let mover = account_mover(&site);
    let id = due(&mover).await[0].id;
    site.write(meta_command::abandon_move(id, "cancelled".to_owned())).await.unwrap().unwrap();
    finish_moves(&mover, "cancelled move").await;
    reconcile(&site, "cancelled move").await;
    assert_eq!(site.shard_of(account).await, to);
    assert_eq!(site.served_inbox(account).await.unwrap().messages, 2);
}

#[tokio::test]
async fn diverged_copies_are_both_kept() {
    let (site, account, [from, to]) = with_lost_move().await;
    site.append(account).await;
    reconcile(&site, "source with new mail").await;
    assert_eq!(site.shard_of(account).await, from);
    assert_eq!(site.served_inbox(account).await.unwrap().messages, 1);
    assert_eq!(site.inbox_on(to, account), None, "it must take no more mail");
    assert_eq!(site.messages_on(to, account), Some(2));
}

#[tokio::test]
async fn slot_is_served_after_a_recovery_at_any_positions() {
    let site = Site::new();
    let (table, key) = (SharedTableId(1), b"key".to_vec());
    let slot = slot_of_table_key(table, &key);
    let map = site.read(meta_query::slot_map()).await.unwrap().unwrap();
    let (from, none) = (map.shard_of(slot), BTreeSet::new());
    let to = ShardId(3 - from.0);
    let ops = vec![(table, key.clone(), SharedTableOp::Put { value: vec![1], expires: None })];
    site.change_shard(
        from,
        &ShardCommand::Table(SharedTableCommand { op: first_operation(1), ops }),
    );
    let site = site.without_history();
    let begin = meta_command::begin_slot_move(map.epoch(), vec![slot], from, to);
    site.write(begin).await.unwrap().unwrap();
    assert!(slot_mover(&site).run_next_move(&none, &none).await.unwrap());

    let (get, value) =
        (ShardQuery::TableGet { table, key }, ShardAnswer::TableValue(Some(vec![1])));
    let mut stranded = 0;
    for (positions, site) in site.recoveries() {
        let case = format!("directory and shards at {positions:?}");
        let answer = async || {
            let map = site.read(meta_query::slot_map()).await.unwrap().unwrap();
            site.ask(map.shard_of(slot), &get)
        };
        if answer().await != ShardAnswer::SlotNotHere {
            continue;
        }
        stranded += 1;
        let on_source = site.read_shard(from, shard_query::slot_entries(None, vec![slot], None));
        let has_entry =
            !on_source.await.unwrap().unwrap().0.is_empty() || site.ask(to, &get) == value;
        site.mark_recovery().await;
        reconcile(&site, &case).await;
        assert_ne!(answer().await, ShardAnswer::SlotNotHere, "{case}");
        assert!(!has_entry || answer().await == value, "{case}");
    }
    assert!(stranded > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn removal_that_only_the_shard_has_is_repeated() {
    let cluster = Cluster::new(1).await;
    let client = cluster.client(cluster.ids()[0]);
    let record = add_account(&client).await;
    let remove = |address| {
        let removal = client.write(meta_command::remove_account(address));
        async move { removal.await.map(|removed| drop(removed.unwrap())) }.boxed()
    };
    let (directory, shards) = (Arc::new(client.clone()), Arc::new(client.clone()));
    let reconciler = Reconciler { directory, shards, mailstore: &client, remove: &remove };
    for is_erased in [false, true] {
        if is_erased {
            let operation = AccountOperation::Account(AccountAdminOperation::Delete);
            let delete = AccountCommand { account: record.id, op: first_operation(999), operation };
            client.shard_command(record.shard, ShardCommand::Account(delete)).await.unwrap();
        }
        UNRECONCILED.put(&client, Some(&Timestamp::now())).await.unwrap();
        reconciler.run(&mut UnreconciledAccounts::default()).await.unwrap();
        assert_eq!(UNRECONCILED.get(&client).await.unwrap(), None);
        assert_eq!(client.account_by_id(record.id).await.unwrap().is_none(), is_erased);
    }
    cluster.end().await;
}
