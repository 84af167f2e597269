//! Comparison of a returned node's tables with the record of the fork.

use mailrook_admin_api::{AdminClient, StoredMessageInfo};
use mailrook_admin_host::RestoreMonitor;
use mailrook_kv::KvWriteBatch;
use mailrook_mailbox::read_outline;
use mailrook_recovery::{
    HistoryMerger, MergeOutcome, ReturnedGroup, ReturnedState, ReturnedTables,
};

use super::{
    kept_mail::{hash, listed, new_site},
    merge::shared_history,
    parts::move_account,
    *,
};
use crate::{
    TableMerger,
    account::AccountRestore,
    admin_connection::AdminConnection,
    live_directory::LiveDirectory,
    merge::{
        access::LiveAccess,
        returned::{
            account::ReturnedAccount, compare_access, live_copies::LiveCopies, steps::Steps,
            stored_account::StoredAccount,
        },
    },
    recreated::Recreated,
    removed_mail::RemovedBodies,
    selection::Selection,
};

type Views = BTreeMap<ShardId, MemorySnapshot>;

impl TestCluster {
    fn tables(&self) -> Views {
        [ONE, TWO].map(|shard| (shard, self.groups[&shard].store.snapshot())).into()
    }

    fn outlines(&self) -> Views {
        let outline = |(shard, whole): (ShardId, MemorySnapshot)| {
            let (store, mut batch) = (MemoryStore::new(), KvWriteBatch::default());
            for (key, value) in read_outline(&whole).unwrap() {
                batch.put(KeySpace::Index, key, value);
            }
            store.write(batch).unwrap();
            (shard, store.snapshot())
        };
        self.tables().into_iter().map(outline).collect()
    }
}

fn state(view: &MemorySnapshot, time_ms: i64) -> ReturnedState<'_> {
    ReturnedState { view, position: ImportPosition { time_ms, ..ImportPosition::default() } }
}

fn open<'a>(views: &'a Views, record: &AccountRecord, time_ms: i64) -> StoredAccount<'a> {
    let shards = views.iter().map(|(shard, view)| (*shard, state(view, time_ms))).collect();
    StoredAccount::open(&shards, record).unwrap().unwrap()
}

/// Lists the mail for the folders, and the mail to keep. `before` is the record at the fork.
fn select(
    cluster: &TestCluster,
    (fork, before): (&Views, &AccountRecord),
    record: &AccountRecord,
) -> [Vec<String>; 2] {
    let (end, meta) = (cluster.tables(), cluster.groups[&ShardId::META].store.snapshot());
    let (old, mut new) = (open(fork, before, cluster.time_ms), open(&end, record, cluster.time_ms));
    new.finish_purges().unwrap();
    let server = &AdminConnection::new(AdminClient::new("unused".as_ref()));
    let restore = &AccountRestore {
        source: None,
        directory: &DirectoryState::of_view(&meta),
        live: &LiveDirectory::default(),
        selection: &Selection::default(),
        into_folder: None,
        dry_run: false,
        server,
        recreated: &Recreated::new(server),
        observer: &RestoreMonitor::new("", None),
        monitor: None,
    };
    let account = ReturnedAccount { restore, record, old: Some(&old), new: &new };
    let removed = &RemovedBodies::from([hash("phishing")]);
    [account.new_mail(removed), account.mail_to_keep(false, removed)].map(|of| listed(&of.unwrap()))
}

#[test]
fn only_later_messages_are_merged_unless_a_legal_hold_is_new() {
    let (mut cluster, [ann, bob]) = new_site(["ann", "bob"]);
    cluster.keep(&ann, false);
    cluster.deliver(&ann, "old");
    cluster.deliver(&ann, "old and deleted");
    let fork = cluster.outlines();
    for subject in ["new", "new and deleted", "phishing"] {
        cluster.deliver(&ann, subject);
    }
    cluster.remove(&ann, "INBOX", 2);
    cluster.remove(&ann, "INBOX", 4);
    assert_eq!(select(&cluster, (&fork, &ann), &ann), [["INBOX:new"], ["INBOX:new and deleted"]]);
    let end = cluster.tables();
    let has_changed =
        |record: &AccountRecord| open(&fork, record, 0).digest != open(&end, record, 0).digest;
    assert!(has_changed(&ann) && !has_changed(&bob));

    cluster.keep(&ann, true);
    let [_, kept] = select(&cluster, (&fork, &ann), &ann);
    assert_eq!(kept.len(), 5, "{kept:?}");
}

#[test]
fn move_between_shards_makes_no_message_new() {
    for is_moving_at_fork in [false, true] {
        let (mut cluster, [ann, bob]) = new_site(["ann", "bob"]);
        assert_ne!(ann.shard, bob.shard);
        let moved = AccountRecord { shard: bob.shard, ..ann.clone() };
        cluster.deliver(&ann, "old");
        // `move_account` sends no bodies, so the target must have this one.
        cluster.deliver(&bob, "old");
        let early = cluster.outlines();
        move_account(&mut cluster, &ann, moved.shard);
        let fork = if is_moving_at_fork { cluster.outlines() } else { early };
        let open = AccountMoveCommand {
            account: ann.id,
            token: MoveFencingToken { move_id: 1, takeover: 1 },
            step: AccountMoveStep::Open,
            cursor: Vec::new(),
        };
        cluster.shard(moved.shard, &ShardCommand::MoveAccount(open));
        cluster.deliver(&moved, "new");
        // The directory may name either shard.
        for record in [&ann, &moved] {
            assert_eq!(select(&cluster, (&fork, &ann), record)[0], ["INBOX:new"]);
        }
    }
}

#[test]
fn copy_in_a_folder_matches_once_and_kept_mail_always() {
    let (mut cluster, [ann]) = new_site(["ann"]);
    cluster.deliver(&ann, "same");
    let mail = AccountState::with(&cluster, &ann, |state| state.contents()).unwrap();
    let message = mail.iter().flat_map(|mailbox| &mailbox.messages).next().unwrap();
    for (is_kept, expected) in [(false, [false, true, false]), (true, [false, true, true])] {
        let mut copies = LiveCopies::default();
        let (id, digest) = ("e7".to_owned(), hash("same").to_string());
        copies.add(vec![StoredMessageInfo { uid: 1, id, digest }], is_kept);
        assert_eq!([8, 7, 7].map(|first| copies.take(message, first)), expected);
    }
}

#[test]
fn access_that_the_new_primary_has_granted_meanwhile_stays() {
    let (mut old, [ann, ..]) = shared_history();
    let meta = |cluster: &TestCluster| cluster.groups[&ShardId::META].store.snapshot();
    let (fork, fork_time) = (meta(&old), Timestamp(old.time_ms));
    let (mut live, [_, bob, _]) = shared_history();
    live.set_password(&bob, "phone");
    live.add("new@example.test");
    old.time_ms = live.time_ms;
    old.set_password(&ann, "main");

    let (view, end) = (meta(&live), meta(&old));
    let live = LiveAccess::read(&|query| Ok(answer_query(&view, 0, query).unwrap())).unwrap();
    let (at_fork, at_end) = (DirectoryState::of_view(&fork), DirectoryState::of_view(&end));
    let comparison = compare_access(&live, (&at_fork, fork_time), &at_end).unwrap();
    let found = Vec::from_iter(comparison.revocations().unwrap().into_iter().map(|of| of.what));
    assert_eq!(found, ["password main of ann@example.test", "sessions of ann@example.test"]);
}

#[test]
fn finished_step_is_not_repeated_and_its_damage_saves_the_tables() {
    let folder = tempfile::tempdir().unwrap();
    let run = |error: RestoreError| {
        let mut steps = Steps { folder: folder.path(), outcome: MergeOutcome::default() };
        steps.run("a1", "ann", Some(ONE), |_| Err(error)).ok().map(|()| steps.outcome)
    };
    let expected =
        MergeOutcome { left: vec!["ann: a bad block".to_owned()], damaged: [ONE].into() };
    assert_eq!(run(RestoreError::Unavailable("no leader".to_owned())), None);
    assert_eq!(run(RestoreError::Damaged("a bad block".to_owned())), Some(expected.clone()));
    assert_eq!(run(RestoreError::Unavailable("no leader".to_owned())), Some(expected));
}

#[test]
fn merge_ends_without_its_server_and_saves_all_tables_without_the_directory() {
    let ((cluster, _), folder) = (shared_history(), tempfile::tempdir().unwrap());
    let merger = TableMerger { socket: folder.path().join("admin.sock") };
    let merge = |shard: ShardId| {
        let view = cluster.groups[&shard].store.snapshot();
        let end = state(&view, cluster.time_ms);
        let groups = [(shard, ReturnedGroup { fork: Some(end), end })].into();
        merger.merge(&ReturnedTables { groups, work_dir: folder.path() })
    };
    assert!(merge(ShardId::META).is_err());
    assert_eq!(Vec::from_iter(merge(ONE).unwrap().damaged), [ONE]);
}
