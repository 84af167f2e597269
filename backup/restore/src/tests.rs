//! Clusters and accounts that are built from a backup in memory.

mod cluster;
mod cold;
mod damage;
mod deletions;
mod encodings;
mod feature_level;
mod holds;
mod kept_mail;
mod lost_bodies;
mod parts;
mod timelines;

use std::collections::BTreeMap;

use bytes::Bytes;
use mailrook_backup::{
    ArchivedEntry, BackupTarget, BackupWriter, GroupPosition, Identity, RepositorySecrets,
    SnapshotFacts,
};
use mailrook_cluster::{
    DataDirImport, ImportPosition, ImportStage, ImportedEntry, Node, import_folder,
};
use mailrook_kv::{KeySpace, KvStore, MemoryStore};
use mailrook_mailbox::{ShardStateMachine, execute_query};
use mailrook_store_api::{
    PreparedMessage,
    meta::{
        AccountRecord, MetaAnswer, MetaCommand, MetaQuery, MetaReply, MetaStateMachine,
        answer_query,
    },
    shard::{
        AccountAdminOperation, AccountMoveCommand, AccountMoveStep, AccountOperation, BodySource,
        MailboxRef, MoveFencingToken, ShardAnswer, ShardCommand, ShardQuery, ShardReply,
    },
};
use mailrook_types::{
    AccountId, Address, Domain, Flags, MailboxName, ShardId, Timestamp, Uid, UidSet,
};

use self::cluster::*;
use super::{
    account_state::{AccountState, DirectoryState},
    cluster_import::{DirectorySealing, Sealing, held_jobs, import_cluster},
    error::RestoreError,
    repository::RepositorySource,
    source::{EntryVisitor, GroupSource, RecordVisitor},
};

const NEW_CLUSTER: Sealing = Sealing { skips: 1, directory: DirectorySealing::NewCluster };

fn subjects(source: &dyn GroupSource, record: &AccountRecord) -> Vec<String> {
    AccountState::with(source, record, |state| {
        let mailboxes = state.mailboxes()?.mailboxes;
        let inbox = mailboxes.iter().find(|info| info.name.as_str() == "INBOX");
        let messages = state.messages(inbox.unwrap())?;
        let all: Vec<_> = messages.iter().collect();
        if !all.is_empty() {
            state.read_ahead(&all)?;
        }
        for message in &messages {
            let (_, subject) = message.sender_and_subject();
            let body = state.body(message)?;
            assert_eq!(body, format!("Subject: {subject}\r\n\r\n{subject}\r\n").into_bytes());
        }
        Ok(messages.iter().map(|of| of.sender_and_subject().1).collect())
    })
    .unwrap()
}

#[test]
fn an_account_is_restored_to_any_point_in_time() {
    let mut cluster = TestCluster::new();
    let (a, b) = (cluster.add("a@example.test"), cluster.add("b@example.test"));
    cluster.deliver(&a, "one");
    cluster.deliver(&b, "other");
    cluster.back_up();
    cluster.deliver(&a, "two");
    let target_time = cluster.time_ms;
    let status = ShardQuery::Status {
        account: a.id,
        mailbox: MailboxRef::Name(MailboxName::parse("INBOX").unwrap()),
    };
    let snapshot = cluster.groups[&a.shard].store.snapshot();
    let ShardAnswer::Status(inbox) = execute_query(&snapshot, 0, &status).unwrap() else {
        panic!("no INBOX");
    };
    cluster.operate(
        a.shard,
        a.id,
        AccountOperation::Remove {
            mailbox: inbox.id,
            uids: UidSet::from_range(Uid::MIN..=Uid::MAX),
        },
    );
    cluster.meta(MetaCommand::RemoveAccount(b.address.clone()));
    assert!(subjects(&cluster, &a).is_empty());
    cluster.until_ms = target_time;
    assert_eq!(subjects(&cluster, &a), ["one", "two"]);
    assert_eq!(subjects(&cluster, &b), ["other"]);
    let known = |cluster: &TestCluster| {
        DirectoryState::with(cluster, |directory| directory.account(&b.address)).unwrap()
    };
    assert!(known(&cluster).is_some());
    cluster.until_ms = i64::MAX;
    assert!(known(&cluster).is_none());
}

#[test]
fn a_cluster_is_restored_to_any_point_in_time() {
    let dir = tempfile::tempdir().unwrap();
    let store = dir.path().join("store");
    let mut cluster = TestCluster::new();
    let a = cluster.add("a@example.test");
    cluster.deliver(&a, "one");
    cluster.back_up();
    cluster.deliver(&a, "two");
    cluster.until_ms = cluster.time_ms;
    cluster.deliver(&a, "three");
    cluster.add("late@example.test");

    let open = || DataDirImport::open(&import_folder(&store), &cluster.shards(), "").unwrap();
    let import = open();
    import_cluster(&import, &cluster, &|_| {}, &|| Ok(()), &NEW_CLUSTER).unwrap();
    // Said again, as after an interruption, it has nothing left to do.
    drop(import);
    let import = open();
    import_cluster(&import, &cluster, &|_| {}, &|| Ok(()), &NEW_CLUSTER).unwrap();
    assert!(import.groups().all(|group| group.stage() == ImportStage::Sealed));
    assert_eq!(held_jobs(&import, 10).unwrap().1, 0);
    let status = ShardQuery::Status {
        account: a.id,
        mailbox: MailboxRef::Name(MailboxName::parse("INBOX").unwrap()),
    };
    let shard = import.group(a.shard).unwrap();
    let answer = shard.read(|view| execute_query(view, 0, &status)).unwrap();
    let ShardAnswer::Status(inbox) = answer.unwrap() else {
        panic!("no INBOX");
    };
    assert_eq!(inbox.messages, 2);
    assert!(inbox.uid_next.get() > 1_000, "later UIDs may be known to clients");
    let accounts = MetaQuery::Accounts { domain: None, after: None, limit: 10 };
    let meta = import.group(ShardId::META).unwrap();
    let answer = meta.read(|view| answer_query(view, 0, &accounts)).unwrap();
    assert!(matches!(answer.unwrap(), MetaAnswer::Accounts(all) if all.len() == 1));
    import.finish(&store).unwrap();
    assert!(Node::read_identity(&store).unwrap().is_some());
}

/// The directory's log reaches the end of a move that the target shard's log does not have.
#[test]
fn an_account_is_never_where_it_did_not_arrive() {
    let dir = tempfile::tempdir().unwrap();
    let store = dir.path().join("store");
    let mut cluster = TestCluster::new();
    let a = cluster.add("a@example.test");
    cluster.deliver(&a, "one");
    cluster.back_up();
    let to = if a.shard == ONE { TWO } else { ONE };
    cluster.meta(MetaCommand::MoveAccounts { accounts: vec![a.id], to });
    cluster.meta(MetaCommand::ClaimMove { id: 1, takeover_before: 0 });
    let token = MoveFencingToken { move_id: 1, takeover: 1 };
    let step = |step| {
        ShardCommand::MoveAccount(AccountMoveCommand {
            account: a.id,
            token,
            step,
            cursor: Vec::new(),
        })
    };
    // The rest of its steps were not archived.
    cluster.shard(to, &step(AccountMoveStep::Begin));
    let commit = MetaCommand::CommitMove { id: 1, takeover: 1, found_open: false };
    let moved = cluster.meta(commit);
    assert!(matches!(moved, MetaReply::AccountMove(_)), "{moved:?}");

    let import = DataDirImport::open(&import_folder(&store), &cluster.shards(), "").unwrap();
    import_cluster(&import, &cluster, &|_| {}, &|| Ok(()), &NEW_CLUSTER).unwrap();
    let meta = import.group(ShardId::META).unwrap();
    let query = MetaQuery::AccountById(a.id);
    let answer = meta.read(|view| answer_query(view, 0, &query)).unwrap();
    let MetaAnswer::Account(Some(record)) = answer.unwrap() else {
        panic!("no account");
    };
    assert_eq!(record.shard, a.shard);
}

#[test]
fn gaps_in_a_backup_are_errors() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = TestCluster::new();
    cluster.back_up();
    cluster.add("a@example.test");
    let meta = cluster.groups.get_mut(&ShardId::META).unwrap();
    let last = meta.log.last_mut().unwrap();
    last.index += 1;
    let folder = import_folder(&dir.path().join("store"));
    let import = DataDirImport::open(&folder, &cluster.shards(), "").unwrap();
    let error = import_cluster(&import, &cluster, &|_| {}, &|| Ok(()), &NEW_CLUSTER).unwrap_err();
    assert!(error.to_string().contains("gap"), "{error}");
}

/// Writes the backup into a repository, as the servers do.
fn store_backup(cluster: &TestCluster, target: &BackupTarget, identity: &Identity) -> BackupWriter {
    let secrets = RepositorySecrets::generate().unwrap();
    let writer = BackupWriter::create(target, &[identity.recipient()], &secrets).unwrap();
    for (shard, group) in &cluster.groups {
        for entry in &group.log {
            writer.archive(shard.0, &[archived_entry(entry)]).unwrap();
        }
    }
    let time_ms = cluster.groups[&ShardId::META].backup.1.time_ms;
    store_snapshot(cluster, &writer, time_ms);
    writer
}

fn archived_entry(entry: &ImportedEntry) -> ArchivedEntry {
    ArchivedEntry {
        index: entry.index,
        term: entry.term,
        time_ms: entry.time_ms,
        command: entry.command.clone(),
    }
}

fn store_snapshot(cluster: &TestCluster, writer: &BackupWriter, time_ms: i64) {
    let mut manifests = Vec::new();
    for (shard, group) in &cluster.groups {
        let (records, position) = &group.backup;
        let position =
            GroupPosition { index: position.index, term: position.term, time_ms: position.time_ms };
        let mut part = writer.begin_group(shard.0, position).unwrap();
        for (space, key, value) in records.pairs() {
            match space {
                KeySpace::Body => {
                    let mut read = || Ok(value.to_vec());
                    part.large_value(key, &mut read).unwrap();
                }
                space => part.record(space, key, value).unwrap(),
            }
        }
        manifests.push(part.finish().unwrap());
    }
    let facts = SnapshotFacts { time_ms, ..SnapshotFacts::default() };
    writer.commit(manifests, facts, &[]).unwrap();
}

#[test]
fn a_repository_gives_back_what_the_servers_wrote() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = TestCluster::new();
    let a = cluster.add("a@example.test");
    cluster.deliver(&a, "one");
    cluster.back_up();
    cluster.deliver(&a, "two");
    let target_time = Timestamp(cluster.time_ms);
    cluster.deliver(&a, "three");
    let identity = Identity::generate().unwrap();
    let target = BackupTarget::Folder(dir.path().join("backup"));
    store_backup(&cluster, &target, &identity);

    let open = |until| RepositorySource::open(&target, &identity, until);
    assert_eq!(subjects(&open(None).unwrap(), &a), ["one", "two", "three"]);
    let source = open(Some(target_time)).unwrap();
    assert_eq!(source.shards(), cluster.shards());
    assert_eq!(subjects(&source, &a), ["one", "two"]);
    let store = dir.path().join("store");
    let folder = import_folder(&store);
    let import = DataDirImport::open(&folder, &source.shards(), &source.plan()).unwrap();
    import_cluster(&import, &source, &|_| {}, &|| Ok(()), &NEW_CLUSTER).unwrap();
    import.finish(&store).unwrap();

    let error = open(Some(Timestamp(1))).err().unwrap().to_string();
    assert!(error.contains("no backup is that old"), "{error}");
    let other = Identity::generate().unwrap();
    let error = RepositorySource::open(&target, &other, None).err().unwrap();
    assert!(error.to_string().contains("cannot decrypt"), "{error}");
}
