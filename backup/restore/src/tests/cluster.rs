//! Cluster in memory that is its own backup. The tests of `recovery/merge` use it too.

use std::{collections::BTreeMap, ops::ControlFlow};

use bytes::Bytes;
use mailrook_cluster::{ImportPosition, ImportedEntry};
use mailrook_kv::{
    KeySpace, KvStore, MemorySnapshot, MemoryStore, ReadView, ScanDirection, StateMachine,
    WriteOverlay,
};
use mailrook_mailbox::{
    ColdCommand, PackId, PackedPart, PartKey, ShardStateMachine,
    cold::{StoredPart, visit_parts},
};
use mailrook_store_api::{PreparedMessage, default_mailboxes, meta::*, shard::*};
use mailrook_types::*;

use super::{AccountState, EntryVisitor, GroupSource, RecordVisitor, RestoreError};

/// Group that records its log.
pub(super) struct TestGroup {
    pub(super) machine: Box<dyn StateMachine>,
    pub(super) store: MemoryStore,
    pub(super) log: Vec<ImportedEntry>,
    pub(super) term: u64,
    pub(super) backup: (MemorySnapshot, ImportPosition),
}

impl TestGroup {
    pub(super) fn new(machine: impl StateMachine) -> TestGroup {
        let store = MemoryStore::new();
        TestGroup {
            backup: (store.snapshot(), ImportPosition::default()),
            machine: Box::new(machine),
            store,
            log: Vec::new(),
            term: 1,
        }
    }

    pub(super) fn apply(&mut self, time_ms: i64, command: Vec<u8>) -> Vec<u8> {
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
pub(super) struct TestCluster {
    pub(super) groups: BTreeMap<ShardId, TestGroup>,
    pub(super) time_ms: i64,
    pub(super) operations: u64,
    pub(super) until_ms: i64,
}

pub(super) const ONE: ShardId = ShardId(1);
pub(super) const TWO: ShardId = ShardId(2);

impl TestCluster {
    pub(super) fn new() -> TestCluster {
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

    pub(super) fn meta(&mut self, command: MetaCommand) -> MetaReply {
        self.time_ms += 10;
        let group = self.groups.get_mut(&ShardId::META).unwrap();
        MetaReply::decode(&group.apply(self.time_ms, command.encode())).unwrap()
    }

    pub(super) fn shard(&mut self, shard: ShardId, command: &ShardCommand) -> ShardReply {
        self.time_ms += 10;
        let group = self.groups.get_mut(&shard).unwrap();
        ShardReply::decode(&group.apply(self.time_ms, command.encode())).unwrap()
    }

    pub(super) fn op(&mut self) -> OperationId {
        self.operations += 1;
        OperationId {
            client: StoreClientId(1),
            sequence: 1,
            number: self.operations,
            lowest_unanswered: self.operations,
        }
    }

    pub(super) fn operate(
        &mut self,
        shard: ShardId,
        account: AccountId,
        operation: AccountOperation,
    ) {
        let op = self.op();
        let command = AccountCommand { account, op, operation };
        let reply = self.shard(shard, &ShardCommand::Account(command));
        assert!(matches!(reply, ShardReply::Account(Ok(_))), "{reply:?}");
    }

    pub(super) fn add(&mut self, address: &str) -> AccountRecord {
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

    pub(super) fn deliver(&mut self, to: &AccountRecord, text: &str) {
        let raw = format!("Subject: {text}\r\n\r\n{text}\r\n");
        let message = PreparedMessage::new(raw.as_bytes()).unwrap();
        self.deliver_chunks(to, &message, message.chunks().to_vec());
    }

    pub(super) fn deliver_chunks(
        &mut self,
        to: &AccountRecord,
        message: &PreparedMessage,
        chunks: Vec<BodyChunk>,
    ) {
        self.deliver_dated(to, message, chunks, None);
    }

    pub(super) fn deliver_dated(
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

    pub(super) fn mailbox_id(&self, record: &AccountRecord, name: &str) -> MailboxId {
        let snapshot = self.groups[&record.shard].store.snapshot();
        let list = AccountState::of_view(&snapshot, record.id).mailboxes().unwrap();
        let found = list.mailboxes.iter().find(|info| info.name.as_str() == name);
        found.unwrap().status.id
    }

    pub(super) fn remove(&mut self, record: &AccountRecord, mailbox: &str, uid: u32) {
        let remove = AccountOperation::Remove {
            mailbox: self.mailbox_id(record, mailbox),
            uids: one_uid(uid),
        };
        self.operate(record.shard, record.id, remove);
    }

    /// Replaces the rights of `anyone` to INBOX.
    pub(super) fn share_inbox(&mut self, record: &AccountRecord, rights: &str) {
        let share = AccountOperation::SetAcl {
            mailbox: MailboxRef::Name(MailboxName::inbox()),
            grantee: AclGrantee::Anyone,
            update: RightsUpdate::Replace,
            rights: Rights::parse(rights).unwrap(),
        };
        self.operate(record.shard, record.id, share);
    }

    /// Makes a backup of all groups. What follows is in its log.
    pub(super) fn back_up(&mut self) {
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

    pub(super) fn set_policy(&mut self, key: PolicyKey, value: Option<Vec<u8>>) {
        let change = PolicyChange { key, version_before: None, value };
        let reply = self.meta(MetaCommand::ChangePolicies(vec![change]));
        assert!(matches!(reply, MetaReply::PoliciesChanged(_)), "{reply:?}");
    }

    pub(super) fn set_legal_hold(&mut self, owner: PolicySubject, reason: Option<&str>) {
        let value = reason.map(|reason| format!(r#"{{"reason":"{reason}"}}"#).into_bytes());
        self.set_policy(PolicyKey::of(PolicyKind::LEGAL_HOLD, owner), value);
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

pub(super) fn new_site<const N: usize>(names: [&str; N]) -> (TestCluster, [AccountRecord; N]) {
    let mut cluster = TestCluster::new();
    cluster.meta(MetaCommand::RaiseFeatureLevel { to: 16 });
    let accounts = names.map(|name| cluster.add(&format!("{name}@example.test")));
    (cluster, accounts)
}

pub(super) fn one_uid(uid: u32) -> UidSet {
    Uid::new(uid).into_iter().collect()
}

/// Delivers a message with an attachment of its own, and returns it.
pub(super) fn deliver_attachment(
    cluster: &mut TestCluster,
    to: &AccountRecord,
    number: u32,
) -> Vec<u8> {
    let lines = format!("{number:020}\r\n").repeat(300);
    let raw = format!("Subject: a\r\nContent-Transfer-Encoding: base64\r\n\r\n{lines}");
    let message = PreparedMessage::new(raw.as_bytes()).unwrap();
    cluster.deliver_chunks(to, &message, message.chunks().to_vec());
    raw.into_bytes()
}

/// Moves the shard's only local part into a new pack. Returns the pack, and the part's key and value.
pub(super) fn move_part(cluster: &mut TestCluster, shard: ShardId) -> (PackId, Vec<u8>, Vec<u8>) {
    let (state, mut local) = (cluster.groups[&shard].store.snapshot(), Vec::<StoredPart>::new());
    visit_parts(&state, &[], &mut |part| {
        local.extend(part.location.is_none().then_some(part));
        ControlFlow::Continue(())
    })
    .unwrap();
    let [part] = local[..] else { panic!("{local:?}") };
    let pack = PackId { cluster: 1, shard, number: cluster.time_ms.cast_unsigned() };
    let (digest, written_ms, key) = (part.digest, part.written_ms.unwrap(), PartKey([7; 32]));
    let parts = vec![PackedPart { digest, written_ms, from: None, offset: 0, key }];
    cluster.shard(shard, &ShardCommand::Cold(ColdCommand::Begin(pack)));
    cluster.shard(shard, &ShardCommand::Cold(ColdCommand::Commit { pack, len: 5_000, parts }));
    (pack, part.key(), state.get(KeySpace::Body, &part.key()).unwrap().unwrap())
}
