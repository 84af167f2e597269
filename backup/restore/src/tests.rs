//! Clusters and accounts that are built from a backup in memory.

mod cold;
mod damage;
mod deletions;
mod encodings;
mod feature_level;
mod holds;
mod kept_mail;
mod lost_bodies;
mod merge;
mod parts;
mod returned;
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
use mailrook_kv::{
    KeySpace, KvStore, MemorySnapshot, MemoryStore, ReadView, ScanDirection, StateMachine,
    WriteOverlay,
};
use mailrook_mailbox::{ShardStateMachine, execute_query};
use mailrook_store_api::{
    PreparedMessage, default_mailboxes,
    meta::{
        AccountRecord, MetaAnswer, MetaCommand, MetaQuery, MetaReply, MetaStateMachine, NewAccount,
        answer_query,
    },
    shard::{
        AccountAdminOperation, AccountCommand, AccountMoveCommand, AccountMoveStep,
        AccountOperation, AclGrantee, BodyChunk, BodySource, DeliverCommand,
        DeliverCommandRecipient, MailboxRef, MoveFencingToken, QuotaLimit, ShardAnswer,
        ShardCommand, ShardQuery, ShardReply,
    },
};
use mailrook_types::{
    AccountId, Address, Domain, Flags, MailboxId, MailboxName, OperationId, Rights, RightsUpdate,
    ShardId, StoreClientId, Timestamp, Uid, UidSet,
};

use super::{
    account_state::{AccountState, DirectoryState},
    cluster_import::{DirectorySealing, Sealing, held_jobs, import_cluster},
    error::RestoreError,
    repository::RepositorySource,
    source::{EntryVisitor, GroupSource, RecordVisitor},
};

/// Group that records its log.
struct TestGroup {
    machine: Box<dyn StateMachine>,
    store: MemoryStore,
    log: Vec<ImportedEntry>,
    term: u64,
    backup: (MemorySnapshot, ImportPosition),
}

impl TestGroup {
    fn new(machine: impl StateMachine) -> TestGroup {
        let store = MemoryStore::new();
        TestGroup {
            backup: (store.snapshot(), ImportPosition::default()),
            machine: Box::new(machine),
            store,
            log: Vec::new(),
            term: 1,
        }
    }

    fn apply(&mut self, time_ms: i64, command: Vec<u8>) -> Vec<u8> {
        let (reply, batch) = {
            let base = self.store.snapshot();
            let mut view = WriteOverlay::new(&base as &dyn ReadView);
            let applied = self.machine.apply(&mut view, time_ms, &command).unwrap();
            (applied.reply, view.into_batch())
        };
        self.store.write(batch).unwrap();
        self.log.push(ImportedEntry {
            index: self.log.len() as u64 + 1,
            term: self.term,
            time_ms,
            command: Bytes::from(command),
        });
        reply
    }
}

/// Cluster with two shards, and its backup.
struct TestCluster {
    groups: BTreeMap<ShardId, TestGroup>,
    time_ms: i64,
    operations: u64,
    until_ms: i64,
}

const NEW_CLUSTER: Sealing = Sealing { skips: 1, directory: DirectorySealing::NewCluster };

const ONE: ShardId = ShardId(1);
const TWO: ShardId = ShardId(2);

impl TestCluster {
    fn new() -> TestCluster {
        let mut cluster = TestCluster {
            groups: BTreeMap::from([
                (ShardId::META, TestGroup::new(MetaStateMachine)),
                (ONE, TestGroup::new(ShardStateMachine)),
                (TWO, TestGroup::new(ShardStateMachine)),
            ]),
            time_ms: 1_000,
            operations: 0,
            until_ms: i64::MAX,
        };
        cluster.meta(MetaCommand::RaiseFeatureLevel { to: 11 });
        cluster.meta(MetaCommand::SetShards(vec![ONE, TWO]));
        let domain = Domain::parse("example.test").unwrap();
        cluster.meta(MetaCommand::AddDomain(domain));
        cluster
    }

    fn meta(&mut self, command: MetaCommand) -> MetaReply {
        self.time_ms += 10;
        let group = self.groups.get_mut(&ShardId::META).unwrap();
        MetaReply::decode(&group.apply(self.time_ms, command.encode())).unwrap()
    }

    fn shard(&mut self, shard: ShardId, command: &ShardCommand) -> ShardReply {
        self.time_ms += 10;
        let group = self.groups.get_mut(&shard).unwrap();
        ShardReply::decode(&group.apply(self.time_ms, command.encode())).unwrap()
    }

    fn op(&mut self) -> OperationId {
        self.operations += 1;
        OperationId {
            client: StoreClientId(1),
            sequence: 1,
            number: self.operations,
            lowest_unanswered: self.operations,
        }
    }

    fn operate(&mut self, shard: ShardId, account: AccountId, operation: AccountOperation) {
        let op = self.op();
        let command = AccountCommand { account, op, operation };
        let reply = self.shard(shard, &ShardCommand::Account(command));
        assert!(matches!(reply, ShardReply::Account(Ok(_))), "{reply:?}");
    }

    fn add(&mut self, address: &str) -> AccountRecord {
        let new = NewAccount {
            address: Address::parse(address).unwrap(),
            credential: None,
            quota_storage_bytes: None,
            quota_messages: None,
        };
        let MetaReply::Account(record) = self.meta(MetaCommand::AddAccount(new)) else {
            panic!("no account");
        };
        let create = AccountAdminOperation::Create {
            mailboxes: default_mailboxes(),
            quota: QuotaLimit::default(),
        };
        self.operate(record.shard, record.id, AccountOperation::Account(create));
        *record
    }

    fn deliver(&mut self, to: &AccountRecord, text: &str) {
        let raw = format!("Subject: {text}\r\n\r\n{text}\r\n");
        let message = PreparedMessage::new(raw.as_bytes()).unwrap();
        self.deliver_chunks(to, &message, message.chunks().to_vec());
    }

    fn deliver_chunks(
        &mut self,
        to: &AccountRecord,
        message: &PreparedMessage,
        chunks: Vec<BodyChunk>,
    ) {
        self.deliver_dated(to, message, chunks, None);
    }

    fn deliver_dated(
        &mut self,
        to: &AccountRecord,
        message: &PreparedMessage,
        chunks: Vec<BodyChunk>,
        received: Option<Timestamp>,
    ) {
        let op = self.op();
        let command = DeliverCommand {
            op,
            body: message.to_new_body(BodySource::Inline(chunks)),
            received: received.unwrap_or(Timestamp(self.time_ms)),
            key: None,
            recipients: vec![DeliverCommandRecipient {
                account: to.id,
                mailbox: None,
                instead_of: None,
                prefix: b"Return-Path: <>\r\n".to_vec(),
                flags: Flags::default(),
            }],
            confirmed_acks: Vec::new(),
        };
        self.shard(to.shard, &ShardCommand::Deliver(command));
    }

    fn mailbox_id(&self, record: &AccountRecord, name: &str) -> MailboxId {
        let snapshot = self.groups[&record.shard].store.snapshot();
        let list = AccountState::of_view(&snapshot, record.id).mailboxes().unwrap();
        let found = list.mailboxes.iter().find(|info| info.name.as_str() == name);
        found.unwrap().status.id
    }

    fn remove(&mut self, record: &AccountRecord, mailbox: &str, uid: u32) {
        let remove = AccountOperation::Remove {
            mailbox: self.mailbox_id(record, mailbox),
            uids: one_uid(uid),
        };
        self.operate(record.shard, record.id, remove);
    }

    /// Replaces the rights of `anyone` to INBOX.
    fn share_inbox(&mut self, record: &AccountRecord, rights: &str) {
        let share = AccountOperation::SetAcl {
            mailbox: MailboxRef::Name(MailboxName::inbox()),
            grantee: AclGrantee::Anyone,
            update: RightsUpdate::Replace,
            rights: Rights::parse(rights).unwrap(),
        };
        self.operate(record.shard, record.id, share);
    }

    /// Makes a backup of all groups. What follows is in its log.
    fn back_up(&mut self) {
        for group in self.groups.values_mut() {
            let last = group.log.last();
            let position = last.map_or(ImportPosition::default(), |last| ImportPosition {
                index: last.index,
                term: last.term,
                time_ms: last.time_ms,
            });
            group.backup = (group.store.snapshot(), position);
        }
    }
}

impl GroupSource for TestCluster {
    fn shards(&self) -> Vec<ShardId> {
        self.groups.keys().copied().collect()
    }

    fn position(&self, shard: ShardId) -> Result<ImportPosition, RestoreError> {
        Ok(self.groups[&shard].backup.1)
    }

    fn visit_records(
        &self,
        shard: ShardId,
        space: KeySpace,
        (start, end): (&[u8], &[u8]),
        visit: RecordVisitor<'_>,
    ) -> Result<(), RestoreError> {
        let (records, _) = &self.groups[&shard].backup;
        records.scan(space, start, end, ScanDirection::Forward, visit).unwrap();
        Ok(())
    }

    fn bodies(
        &self,
        shard: ShardId,
        keys: &[Vec<u8>],
    ) -> Result<Vec<Option<Vec<u8>>>, RestoreError> {
        let (records, _) = &self.groups[&shard].backup;
        let get = |key: &Vec<u8>| records.get(KeySpace::Body, key).unwrap();
        Ok(keys.iter().map(get).collect())
    }

    fn visit_entries(
        &self,
        shard: ShardId,
        position: ImportPosition,
        visit: EntryVisitor<'_>,
    ) -> Result<(), RestoreError> {
        let log = self.groups[&shard].log.iter();
        let later = log.filter(|entry| entry.index > position.index);
        for entry in later.take_while(|entry| entry.time_ms <= self.until_ms) {
            if visit(entry.clone())?.is_break() {
                break;
            }
        }
        Ok(())
    }
}

fn one_uid(uid: u32) -> UidSet {
    Uid::new(uid).into_iter().collect()
}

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
    writer.commit(manifests, facts).unwrap();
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
