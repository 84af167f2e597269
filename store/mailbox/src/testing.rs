//! Shard in memory for unit tests. All its invariants are checked after every command.

use std::{cell::Cell, ops::ControlFlow};

use mailrook_kv::{
    KeySpace, KvError, KvStore, KvWriteBatch, MemoryStore, ReadView, ScanDirection, SkipVisitor,
    StateMachine, WriteOverlay,
};
use mailrook_types::{
    AccountId, BlobHash, FlagUpdate, Flags, MailboxId, MailboxName, ModSeq, OperationId,
    StoreClientId, SystemFlags, Timestamp, Uid, UidSet, UidValidity,
};

use crate::{
    AccountAdminOperation, AccountCommand, AccountMoveCommand, AccountMoveReply, AccountMoveStep,
    AccountOperation, AccountOperationReply, AppendBatch, BodyChunk, BodyChunkCodec, BodySource,
    CommandRefusal, DeduplicationKey, DeliverCommand, DeliverCommandRecipient, MailboxChanges,
    MailboxRef, MailboxStatus, MaildropLockAction, MaildropLockCommand, MaildropLockHolder,
    MaildropLockReply, MessageIndexEntry, MoveFencingToken, NewMailbox, NewMessage, NewMessageBody,
    QuotaLimit, ShardAnswer, ShardCommand, ShardQuery, ShardReply, ShardStateMachine,
    SlotMoveCommand, SlotMoveReply, SlotMoveStep, SplitChunk, check_invariants, execute_query, key,
    record::{BlockRecord, MailboxRecord, Skips},
    uid_bitmap::{BLOCK_LEN, block_of},
};

/// View that counts its scans, and the records that are read through it.
pub(crate) struct CountingView<'a> {
    view: &'a dyn ReadView,
    pub(crate) records: Cell<usize>,
    pub(crate) scans: Cell<usize>,
}

impl<'a> CountingView<'a> {
    pub(crate) fn new(view: &'a dyn ReadView) -> CountingView<'a> {
        CountingView { view, records: Cell::new(0), scans: Cell::new(0) }
    }

    fn count(&self) {
        self.records.set(self.records.get() + 1);
    }
}

impl ReadView for CountingView<'_> {
    fn get(&self, space: KeySpace, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        self.count();
        self.view.get(space, key)
    }

    fn scan(
        &self,
        space: KeySpace,
        start: &[u8],
        end: &[u8],
        direction: ScanDirection,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<(), KvError> {
        self.scans.set(self.scans.get() + 1);
        self.view.scan(space, start, end, direction, &mut |key, value| {
            self.count();
            visit(key, value)
        })
    }

    fn skip_scan(
        &self,
        space: KeySpace,
        start: &[u8],
        end: &[u8],
        direction: ScanDirection,
        visit: SkipVisitor<'_>,
    ) -> Result<(), KvError> {
        self.scans.set(self.scans.get() + 1);
        self.view.skip_scan(space, start, end, direction, &mut |key, value| {
            self.count();
            visit(key, value)
        })
    }
}

/// Number of blocks of a [`large_mailbox`].
pub(crate) const LARGE_MAILBOX_BLOCKS: u32 = 2_000;

/// Creates the block records of a mailbox of two million messages, of which only these are unseen.
pub(crate) fn large_mailbox(unseen: &[u32]) -> (MemoryStore, MailboxRecord) {
    let mut batch = KvWriteBatch::default();
    for block in 0..LARGE_MAILBOX_BLOCKS {
        let mut record = BlockRecord::EMPTY;
        (1..BLOCK_LEN).for_each(|uid| record.uids.insert(uid));
        let of_block = unseen.iter().filter(|uid| block_of(**uid) == block);
        of_block.for_each(|uid| record.unseen.insert(*uid));
        let key = key::block(ACCOUNT, INBOX, block);
        batch.put(KeySpace::Index, key, record.encode());
    }
    let store = MemoryStore::new();
    store.write(batch).unwrap();
    let record = MailboxRecord {
        uid_validity: UidValidity::MIN,
        uid_next: LARGE_MAILBOX_BLOCKS * BLOCK_LEN,
        highest_modseq: ModSeq(1),
        history_floor: ModSeq::ZERO,
        history_records: 0,
        messages: u64::from(LARGE_MAILBOX_BLOCKS * (BLOCK_LEN - 1)),
        unseen: unseen.len() as u64,
        deleted: 0,
        size_bytes: 0,
        special_use: None,
        keywords: 0,
        skips: Skips::default(),
        adoption: None,
    };
    (store, record)
}

pub(crate) const ACCOUNT: AccountId = AccountId(1);
pub(crate) const INBOX: MailboxId = MailboxId(1);

pub(crate) struct World {
    pub store: MemoryStore,
    pub now: i64,
    /// Each shard has its own client.
    client: StoreClientId,
    n: u64,
}

impl World {
    /// Creates an empty shard.
    pub(crate) fn empty() -> World {
        World { store: MemoryStore::new(), now: 1_700_000_000_000, client: StoreClientId(2), n: 0 }
    }

    /// Creates a shard with one account that has only INBOX.
    pub(crate) fn new() -> World {
        let mut world = World::empty();
        world.client = StoreClientId(1);
        let create =
            AccountAdminOperation::Create { mailboxes: Vec::new(), quota: QuotaLimit::default() };
        world.change(AccountOperation::Account(create)).unwrap();
        world
    }

    pub(crate) fn apply(&mut self, command: &ShardCommand) -> ShardReply {
        self.now += 1;
        let snapshot = self.store.snapshot();
        let mut view = WriteOverlay::new(&snapshot as &dyn ReadView);
        let applied = ShardStateMachine.apply(&mut view, self.now, &command.encode()).unwrap();
        self.store.write(view.into_batch()).unwrap();
        assert_eq!(
            check_invariants(&self.store.snapshot()).unwrap(),
            Vec::<String>::new(),
            "after {command:?}"
        );
        ShardReply::decode(&applied.reply).unwrap()
    }

    /// Appends the body with this number to INBOX, encoded as `chunk`.
    pub(crate) fn append_chunk(&mut self, number: u8, chunk: BodyChunk) {
        let mut operation = append(MailboxRef::Id(INBOX), 1);
        if let AccountOperation::Append(batch) = &mut operation {
            batch.messages[0].body =
                NewMessageBody { source: BodySource::Inline(vec![chunk]), ..body(number) };
        }
        self.change(operation).unwrap();
    }

    /// Executes a step of a slot move.
    pub(crate) fn slots(
        &mut self,
        move_id: u64,
        slots: &[u16],
        step: SlotMoveStep,
    ) -> Result<SlotMoveReply, CommandRefusal> {
        let slots = slots.to_vec();
        match self.apply(&ShardCommand::MoveSlots(SlotMoveCommand { move_id, slots, step })) {
            ShardReply::Slots(reply) => reply,
            other => panic!("not a slot's reply: {other:?}"),
        }
    }

    /// Executes a step of a move of the account.
    pub(crate) fn moving(
        &mut self,
        by: MoveFencingToken,
        step: AccountMoveStep,
    ) -> Result<AccountMoveReply, CommandRefusal> {
        self.moving_from(by, step, Vec::new())
    }

    /// Continues a step of a move of the account.
    pub(crate) fn moving_from(
        &mut self,
        by: MoveFencingToken,
        step: AccountMoveStep,
        cursor: Vec<u8>,
    ) -> Result<AccountMoveReply, CommandRefusal> {
        match self.apply(&ShardCommand::MoveAccount(AccountMoveCommand {
            account: ACCOUNT,
            token: by,
            step,
            cursor,
        })) {
            ShardReply::Move(reply) => reply,
            other => panic!("not a move's reply: {other:?}"),
        }
    }

    /// Executes a step with the maildrop lock.
    pub(crate) fn maildrop(
        &mut self,
        holder: MaildropLockHolder,
        step: MaildropLockAction,
    ) -> Result<MaildropLockReply, CommandRefusal> {
        match self.apply(&ShardCommand::MaildropLock(MaildropLockCommand {
            account: ACCOUNT,
            holder,
            step,
        })) {
            ShardReply::Maildrop(reply) => reply,
            other => panic!("not a maildrop's reply: {other:?}"),
        }
    }

    /// Number of key-value pairs in the store.
    pub(crate) fn pairs(&self) -> usize {
        self.store.snapshot().pairs().count()
    }

    pub(crate) fn op(&mut self) -> OperationId {
        self.n += 1;
        OperationId { client: self.client, sequence: 1, number: self.n, lowest_unanswered: self.n }
    }

    pub(crate) fn change(
        &mut self,
        change: AccountOperation,
    ) -> Result<AccountOperationReply, CommandRefusal> {
        let op = self.op();
        self.change_as(op, change)
    }

    pub(crate) fn change_as(
        &mut self,
        op: OperationId,
        change: AccountOperation,
    ) -> Result<AccountOperationReply, CommandRefusal> {
        match self.apply(&ShardCommand::Account(AccountCommand {
            account: ACCOUNT,
            op,
            operation: change,
        })) {
            ShardReply::Account(reply) => reply,
            other => panic!("not an account's reply: {other:?}"),
        }
    }

    pub(crate) fn create(&mut self, text: &str) -> Result<MailboxId, CommandRefusal> {
        let new = NewMailbox { name: name(text), special_use: None, subscribed: false };
        match self.change(AccountOperation::CreateMailbox(new))? {
            AccountOperationReply::Created(id) => Ok(id),
            other => panic!("not a CREATE's reply: {other:?}"),
        }
    }

    /// Appends `count` messages of 100 bytes to INBOX.
    pub(crate) fn append(&mut self, count: u32) {
        self.change(append(MailboxRef::Id(INBOX), count)).unwrap();
    }

    pub(crate) fn flag(&mut self, uids: &str, system: SystemFlags) {
        let flags = Flags::system(system);
        let update = FlagUpdate::Add;
        self.change(AccountOperation::StoreFlags {
            mailbox: INBOX,
            uids: set(uids),
            unchanged_since: None,
            update,
            flags,
        })
        .unwrap();
    }

    pub(crate) fn ask(&self, query: &ShardQuery) -> ShardAnswer {
        execute_query(&self.store.snapshot(), self.now, query).unwrap()
    }

    pub(crate) fn status(&self, mailbox: MailboxId) -> MailboxStatus {
        let mailbox = MailboxRef::Id(mailbox);
        match self.ask(&ShardQuery::Status { account: ACCOUNT, mailbox }) {
            ShardAnswer::Status(status) => status,
            other => panic!("not a status: {other:?}"),
        }
    }

    pub(crate) fn uids(&self, mailbox: MailboxId) -> String {
        match self.ask(&ShardQuery::Uids { account: ACCOUNT, mailbox }) {
            ShardAnswer::Uids(uids) => uids.to_string(),
            other => panic!("not UIDs: {other:?}"),
        }
    }

    pub(crate) fn index(&self, mailbox: MailboxId) -> Vec<MessageIndexEntry> {
        let uids = UidSet::from_range(Uid::MIN..=Uid::MAX);
        match self.ask(&ShardQuery::Index { account: ACCOUNT, mailbox, uids, limit: 1000 }) {
            ShardAnswer::Index(entries) => entries,
            other => panic!("not an index: {other:?}"),
        }
    }

    pub(crate) fn changes(&self, since: u64) -> MailboxChanges {
        let since = ModSeq(since);
        match self.ask(&ShardQuery::Changes {
            account: ACCOUNT,
            mailbox: INBOX,
            since,
            uids: None,
            after: None,
            limit: u32::MAX,
        }) {
            ShardAnswer::Changes(changes) => changes,
            other => panic!("not changes: {other:?}"),
        }
    }

    pub(crate) fn names(&self) -> Vec<String> {
        match self.ask(&ShardQuery::Mailboxes { account: ACCOUNT }) {
            ShardAnswer::Mailboxes(list) => {
                list.mailboxes.iter().map(|info| info.name.to_string()).collect()
            }
            other => panic!("not a list: {other:?}"),
        }
    }

    /// Delivery of one body to INBOX.
    pub(crate) fn delivery(&mut self, key: u8) -> DeliverCommand {
        DeliverCommand {
            op: self.op(),
            body: body(1),
            received: Timestamp(self.now),
            key: Some(DeduplicationKey([key; 32])),
            recipients: vec![DeliverCommandRecipient {
                account: ACCOUNT,
                mailbox: None,
                instead_of: None,
                prefix: b"Return-Path: <>\r\n".to_vec(),
                flags: Flags::default(),
            }],
            confirmed_acks: Vec::new(),
        }
    }
}

pub(crate) fn name(text: &str) -> MailboxName {
    MailboxName::parse(text).unwrap()
}

/// Parses a set such as `1:3,7`.
pub(crate) fn set(text: &str) -> UidSet {
    let uid = |text: &str| Uid::new(text.parse().unwrap()).unwrap();
    let mut uids = UidSet::new();
    for range in text.split(',').filter(|range| !range.is_empty()) {
        let (first, last) = range.split_once(':').unwrap_or((range, range));
        uids.insert_range(uid(first)..=uid(last));
    }
    uids
}

/// Session of a client process.
pub(crate) fn holder(client: u64, session: u64) -> MaildropLockHolder {
    MaildropLockHolder { client: StoreClientId(client), session }
}

pub(crate) fn split_chunk(parts: &[&str]) -> BodyChunk {
    let split = SplitChunk {
        base64_len: 50,
        layout: b"text",
        parts: parts.iter().map(|part| part.as_bytes()).collect(),
    };
    BodyChunk { codec: BodyChunkCodec::Split, bytes: split.encode() }
}

pub(crate) fn body(number: u8) -> NewMessageBody {
    NewMessageBody {
        hash: BlobHash([number; 32]),
        size: 100,
        crlf_growth: 2,
        source: BodySource::Inline(vec![BodyChunk {
            codec: BodyChunkCodec::Raw,
            bytes: vec![number; 100],
        }]),
        detail: vec![number],
        signature: vec![number, number],
    }
}

pub(crate) fn append(mailbox: MailboxRef, count: u32) -> AccountOperation {
    let message = |at: u32| NewMessage {
        body: body(at as u8),
        prefix: Vec::new(),
        internal_date: Timestamp(5),
        flags: Flags::default(),
    };
    AccountOperation::Append(AppendBatch { mailbox, messages: (0..count).map(message).collect() })
}
