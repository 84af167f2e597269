//! Comparison of an abandoned history with its fork and with the running cluster.

#[allow(dead_code, reason = "the tests of restores use the rest")]
#[path = "../../../backup/restore/src/tests/cluster.rs"]
mod cluster;

use std::time::Duration;

use mailrook_cluster::ImportPosition;
use mailrook_cold::{ColdView, TierError};
use mailrook_kv::{KeySpace, KvStore, KvWriteBatch, MemorySnapshot, MemoryStore};
use mailrook_mailbox::{ColdPart, read_outline};
use mailrook_recovery::{HistoryMerger, ReturnedGroup, ReturnedState};
use mailrook_recovery_state::ForkCandidate;
use mailrook_restore::{
    account_state::{AccountState, DirectoryState},
    current_names::CurrentNames,
    error::RestoreError,
    live_directory::LiveDirectory,
    queue_replay::queued_jobs,
    revocations::{AccessComparison, LiveAccess, REBIND_ADVICE},
    source::{EntryVisitor, GroupSource, RecordVisitor},
};
use mailrook_store_api::{
    OutgoingMessage, PreparedMessage,
    meta::{
        AccountRecord, Credential, MetaCommand, MetaReply, PolicyKey, PolicyKind, PolicySubject,
        answer_query,
    },
    shard::{
        BodySource, DeliveryJobAction, EnqueueCommand, NewQueuedMessage, QueueCommand,
        ShardCommand, TransportRequirements,
    },
};
use mailrook_types::{Address, ShardId, Timestamp};

use self::cluster::{ONE, TestCluster, deliver_attachment, move_part, new_site};
use crate::{
    MergeReport, TableMerger, account::AccountAtFork, differences, fork::last_position,
    legal_holds::NewLegalHolds, queue::ended_jobs, tables::Tables,
};

fn state(view: &MemorySnapshot) -> ReturnedState<'_> {
    ReturnedState { view, position: ImportPosition::default() }
}

fn outline(whole: &MemorySnapshot) -> MemorySnapshot {
    let (store, mut batch) = (MemoryStore::new(), KvWriteBatch::default());
    read_outline(whole)
        .unwrap()
        .into_iter()
        .for_each(|(key, value)| batch.put(KeySpace::Index, key, value));
    store.write(batch).unwrap();
    store.snapshot()
}

impl TestCluster {
    fn set_password(&mut self, account: &AccountRecord, name: &str) {
        let credential = Credential {
            name: name.to_owned(),
            scopes: Vec::new(),
            verifier: vec![1; 32],
            version: 0,
            created: Timestamp(0),
        };
        let address = account.address.clone();
        let reply = self.meta(MetaCommand::PutCredential { address, credential });
        assert!(matches!(reply, MetaReply::Account(_)), "{reply:?}");
    }

    fn set_send_as(&mut self, owner: &AccountRecord, grantee: &AccountRecord, is_granted: bool) {
        let key = PolicyKey {
            target: Some(PolicySubject::Account(grantee.id)),
            ..PolicyKey::of(PolicyKind::SEND_AS, PolicySubject::Account(owner.id))
        };
        self.set_policy(key, is_granted.then(|| b"{}".to_vec()));
    }

    fn bind(&mut self, account: &AccountRecord, subject: &str) {
        let key = PolicyKey::of(PolicyKind::SSO_SUBJECT, PolicySubject::Account(account.id));
        self.set_policy(key, Some(format!(r#"{{"id_token":"{subject}"}}"#).into_bytes()));
    }

    fn enqueue_for(&mut self, to: &str) {
        let message = PreparedMessage::new(b"Subject: s\r\n\r\n").unwrap();
        let body = message.to_new_body(BodySource::Inline(message.chunks().to_vec()));
        let (to, needs) = (Address::parse(to).unwrap(), TransportRequirements::default());
        let (now, lifetime) = (Timestamp(self.time_ms), Duration::from_secs(3600));
        let OutgoingMessage { envelope, jobs, .. } =
            OutgoingMessage::new_dsn(to, message.into(), needs, "id", now, lifetime);
        let (op, message) = (self.op(), NewQueuedMessage { envelope, body, jobs });
        let command = EnqueueCommand { op, message, key: None, transmission_id: 0, claim: None };
        self.shard(ONE, &ShardCommand::Queue(QueueCommand::Enqueue(Box::new(command))));
    }
}

/// Builds the state that both histories share.
fn shared_history() -> (TestCluster, [AccountRecord; 3]) {
    let mut cluster = TestCluster::new();
    cluster.meta(MetaCommand::RaiseFeatureLevel { to: 15 });
    let accounts = ["ann", "bob", "eve"].map(|name| cluster.add(&format!("{name}@example.test")));
    for account in &accounts {
        cluster.set_password(account, "main");
    }
    cluster.set_send_as(&accounts[0], &accounts[1], true);
    cluster.bind(&accounts[1], "old");
    (cluster, accounts)
}

#[test]
fn revocations_are_repeated_and_later_grants_stay() {
    let (mut abandoned, [ann, bob, eve]) = shared_history();
    abandoned.set_password(&ann, "main");
    abandoned.set_password(&bob, "main");
    abandoned.set_send_as(&ann, &bob, false);
    abandoned.set_send_as(&bob, &ann, true);
    abandoned.bind(&bob, "new");
    abandoned.meta(MetaCommand::RemoveAccount(eve.address.clone()));
    abandoned.add("lost@example.test");

    let (mut live, _) = shared_history();
    live.time_ms = abandoned.time_ms;
    live.set_password(&bob, "main");
    live.set_password(&ann, "phone");
    live.set_send_as(&eve, &bob, true);
    live.add("same-id@example.test");

    let view = live.groups[&ShardId::META].store.snapshot();
    let live = &LiveAccess::read(&|query| Ok(answer_query(&view, 0, query).unwrap())).unwrap();
    let found = DirectoryState::with(&abandoned, |at_end| {
        let end_time = Timestamp(abandoned.time_ms);
        AccessComparison { live, at_fork: None, at_end, fork_time: None, end_time }.revocations()
    });
    let found = found.unwrap();
    let expected = [
        "password main of ann@example.test",
        "logins of eve@example.test, which was removed; its mail stays",
        "send-as grant of ann@example.test for bob@example.test",
        &format!("logins of bob@example.test, {REBIND_ADVICE}"),
    ];
    assert_eq!(Vec::from_iter(found.iter().map(|of| of.what.as_str())), expected);
    assert_eq!(found[0].needs_password.as_deref(), Some("ann@example.test"));
}

#[test]
fn outline_shows_which_accounts_have_changed_besides_new_mail() {
    let (mut cluster, accounts) = new_site(["idle", "receives", "deletes"]);
    accounts.iter().for_each(|account| cluster.deliver(account, "old"));
    let view =
        |cluster: &TestCluster, of: &AccountRecord| cluster.groups[&of.shard].store.snapshot();
    let forks = accounts.each_ref().map(|account| outline(&view(&cluster, account)));
    cluster.deliver(&accounts[1], "new");
    cluster.remove(&accounts[2], "INBOX", 1);
    let expected = [(false, false), (true, false), (true, true)];
    for ((account, fork), expected) in accounts.iter().zip(&forks).zip(expected) {
        let (end, place) = (view(&cluster, account), (account.shard, account.id));
        let [fork, end] = [fork, &end].map(|view| Tables([(account.shard, state(view))].into()));
        let at_fork =
            AccountState::salvage(&fork, place, None, AccountAtFork::read).unwrap().unwrap();
        let contents = AccountState::salvage(&end, place, None, |of| of.contents()).unwrap();
        let has_changed = fork.digest(account) != end.digest(account);
        assert_eq!(
            (has_changed, at_fork.has_other_changes(&contents)),
            expected,
            "{}",
            account.address
        );
    }
}

#[test]
fn access_that_the_new_primary_has_granted_meanwhile_stays() {
    let (mut old, [ann, ..]) = shared_history();
    let meta = |cluster: &TestCluster| cluster.groups[&ShardId::META].store.snapshot();
    let (fork, end_time) = (meta(&old), Timestamp(old.time_ms));
    let (mut live, [_, bob, _]) = shared_history();
    live.set_password(&bob, "phone");
    live.add("new@example.test");
    old.time_ms = live.time_ms;
    old.set_password(&ann, "main");

    let (view, end) = (meta(&live), meta(&old));
    let live = &LiveAccess::read(&|query| Ok(answer_query(&view, 0, query).unwrap())).unwrap();
    let (at_fork, at_end) = (Some(&DirectoryState::of_view(&fork)), &DirectoryState::of_view(&end));

    let comparison =
        AccessComparison { live, at_fork, at_end, fork_time: Some(end_time), end_time };
    let found = Vec::from_iter(comparison.revocations().unwrap().into_iter().map(|of| of.what));
    assert_eq!(found, ["password main of ann@example.test", "sessions of ann@example.test"]);
}

#[test]
fn finished_step_is_not_repeated_and_its_damage_saves_the_tables() {
    let folder = tempfile::tempdir().unwrap();
    let run = |error: RestoreError| {
        let mut report =
            MergeReport { progress: Some(folder.path().to_owned()), ..MergeReport::default() };
        let result = report.step(("a1", "ann"), Some(ONE), |_| Err(error));
        result.map(|()| (report.lines(), report.incomplete)).map_err(|error| error.to_string())
    };
    let expected = Ok((vec!["ann: a bad block".to_owned()], [ONE].into()));
    assert_eq!(
        run(RestoreError::Unavailable("no leader".to_owned())),
        Err("ann: no leader".to_owned())
    );
    assert_eq!(run(RestoreError::Damaged("a bad block".to_owned())), expected);
    assert_eq!(run(RestoreError::Unavailable("no leader".to_owned())), expected);
}

#[test]
fn merge_ends_without_its_server_and_saves_all_tables_without_the_directory() {
    let (cluster, _) = shared_history();
    let text = "hostname = 'a.test'\ndata_dir = '/dev/null'\nadmin.socket = '/dev/null/admin.sock'\n[[tls.certificate]]\nchain = '/c'\nkey = '/k'";
    let config = mailrook_config::Config::parse(text, "/m.toml".as_ref()).unwrap();
    let merge = |shard: ShardId| {
        let view = cluster.groups[&shard].store.snapshot();
        let group = ReturnedGroup { fork: Some(state(&view)), end: state(&view) };
        TableMerger::new(config.clone()).merge(
            &[(shard, group)].into(),
            mailrook_recovery::ForkCause::Takeover,
            "/dev/null".as_ref(),
        )
    };
    assert!(merge(ShardId::META).is_err());
    assert_eq!(Vec::from_iter(merge(ONE).unwrap().damaged), [ONE]);
}

#[test]
fn failing_tier_postpones_the_read_of_returned_tables() {
    let mut cluster = TestCluster::new();
    let a = cluster.add("a@example.test");
    let raw = deliver_attachment(&mut cluster, &a, 1);
    let (pack, _, value) = move_part(&mut cluster, a.shard);
    let state = cluster.groups[&a.shard].store.snapshot();
    let read = |fetched: Result<Vec<u8>, TierError>| {
        let view = &ColdView { state: &state, fetch: |_: &ColdPart| fetched.clone() };
        let end = ReturnedState { view, position: ImportPosition::default() };
        AccountState::salvage(&Tables([(a.shard, end)].into()), (a.shard, a.id), None, |state| {
            state.body(&state.contents()?.into_iter().flat_map(|of| of.messages).next().unwrap())
        })
    };
    assert_eq!(read(Ok(value)).unwrap(), raw);
    for failure in [TierError::NotConfigured, TierError::Missing(pack), TierError::Wrong(pack)] {
        let error = read(Err(failure)).unwrap_err();
        assert!(matches!(error, RestoreError::Unavailable(_)), "{error:?}");
    }
}

#[test]
fn job_that_has_left_the_queue_is_deleted_unless_its_local_delivery_may_be_lost() {
    let (mut cluster, _) = shared_history();
    for to in ["left@remote.test", "gone@remote.test", "gone@example.test"] {
        cluster.enqueue_for(to);
    }
    let (mut old, end) = (queued_jobs(&cluster, ONE).unwrap(), Timestamp(cluster.time_ms));
    let mut left = vec![old[0].clone()];
    let ended = |old: &[_], left: &[_], end| {
        let ended =
            ended_jobs(old, (left, &[]), end, &|job| job.destination.as_str() == "example.test");
        Vec::from_iter(ended.into_iter().flat_map(|(_, to)| to).map(|to| to.to_string()))
    };
    assert_eq!(ended(&old, &left, end), ["gone@remote.test"]);
    // A hold may have given the recipient another job, and scheduled mail was not due.
    (left[0].id.number, old[2].due) = (7, Timestamp(end.0 + 1));
    assert_eq!(ended(&old, &left, end), ["gone@remote.test", "gone@example.test"]);
    assert!(ended(&old, &left, Timestamp(0)).is_empty());
}

#[test]
fn job_that_an_earlier_merge_has_copied_has_not_ended() {
    let (mut cluster, _) = shared_history();
    cluster.enqueue_for("copied@remote.test");
    let (old, end) = (queued_jobs(&cluster, ONE).unwrap(), Timestamp(cluster.time_ms));
    let mut copies = old.clone();
    copies[0].id.message.0 += 1_000;
    assert!(ended_jobs(&old, (&[], &copies), end, &|_| false).is_empty());
    copies[0].received.0 += 1;
    assert_eq!(ended_jobs(&old, (&[], &copies), end, &|_| false).len(), 1);
}

#[test]
fn backup_confirms_only_a_position_of_its_own_history() {
    let (mut cluster, [ann, ..]) = shared_history();
    cluster.deliver(&ann, "shared");
    let (index, time_ms) = (cluster.groups[&ann.shard].log.len() as u64, cluster.time_ms);
    cluster.deliver(&ann, "abandoned");
    for (index, time_ms, is_confirmed) in
        [(index, time_ms, true), (index + 1, time_ms + 5, false), (index, time_ms + 10, false)]
    {
        cluster.until_ms = time_ms;
        let end = last_position(&cluster, ann.shard).unwrap();
        assert_eq!(end.confirms(ForkCandidate { index, time_ms }), is_confirmed, "{time_ms}");
    }
}

#[test]
fn queue_is_replayed_from_its_snapshot() {
    let (mut cluster, _) = shared_history();
    cluster.enqueue_for("sent@remote.test");
    cluster.enqueue_for("old@remote.test");
    cluster.back_up();
    cluster.enqueue_for("new@remote.test");
    let jobs = vec![queued_jobs(&cluster, ONE).unwrap()[0].id];
    let delete = QueueCommand::Change { jobs, change: DeliveryJobAction::Delete };
    cluster.shard(ONE, &ShardCommand::Queue(delete));
    let jobs = queued_jobs(&cluster, ONE).unwrap();
    let recipients = Vec::from_iter(jobs.iter().map(|job| job.recipients[0].address.to_string()));
    assert_eq!(recipients, ["old@remote.test", "new@remote.test"]);
}

#[test]
fn merge_repeats_new_legal_holds_and_only_lists_lifted_ones() {
    let (mut cluster, [ann, bob, eve, joe, sue]) = new_site(["ann", "bob", "eve", "joe", "sue"]);
    cluster.set_legal_hold(PolicySubject::Account(ann.id), Some("lifted"));
    cluster.set_legal_hold(PolicySubject::Account(bob.id), Some("old"));
    let fork_time = Some(Timestamp(cluster.time_ms));
    let fork = cluster.groups[&ShardId::META].store.snapshot();
    cluster.set_legal_hold(PolicySubject::Account(ann.id), None);
    cluster.set_legal_hold(PolicySubject::Account(eve.id), Some("own"));
    cluster.set_legal_hold(PolicySubject::Domain(ann.address.domain.clone()), Some("all"));

    let end = cluster.groups[&ShardId::META].store.snapshot();
    let at_end = &DirectoryState::of_view(&end);
    let holds = NewLegalHolds::read(at_end, fork_time).unwrap();
    assert!(holds.covers(ann.id));
    // The live site has moved Joe to another domain, and has removed Sue.
    let locate = |record: &AccountRecord| -> Result<Option<Address>, RestoreError> {
        Ok(match record.id {
            id if id == joe.id => Address::parse("joe@other.test").ok(),
            id if id == sue.id => None,
            _ => Some(record.address.clone()),
        })
    };
    let names = CurrentNames::load(at_end, &LiveDirectory::default()).unwrap();
    let plan = holds.plan(&names, &locate).unwrap();
    let scopes = Vec::from_iter(plan.scopes.iter().map(|(scope, why)| format!("{scope}: {why}")));
    assert_eq!(scopes, ["example.test: all", "eve@example.test: own", "joe@other.test: all"]);
    assert_eq!(plan.missing, std::slice::from_ref(&sue.address));
    let listed = differences::between(&DirectoryState::of_view(&fork), at_end).unwrap();
    assert_eq!(listed, [("removed", "legal hold of ann@example.test".to_owned())]);
}
