//! State machines of a shard and of the directory: the same commands produce the same bytes on
//! every replica, however they are grouped, and violate no invariant.

use std::sync::OnceLock;

use mailrook_kv::{ApplyError, KvStore, MemoryStore, ReadView, StateMachine, WriteOverlay};
use mailrook_mailbox::{ShardStateMachine, check_invariants, execute_query, shard_digest};
use mailrook_store_api::{
    PreparedMessage,
    meta::{
        Credential, CredentialScope, MetaCommand, MetaQuery, MetaStateMachine, NewAccount,
        answer_query as answer_meta,
    },
    shard::{
        AccountAdminOperation, AccountCommand, AccountOperation, AnnotationUpdate, AppendBatch,
        BodySource, DeduplicationKey, DeliverCommand, DeliverCommandRecipient,
        DeliveryAckConfirmation, EmailUpdate, KEPT_MAILBOX_ID, MailboxChangeCursor, MailboxRef,
        MailboxesUpdate, MaildropLockAction, MaildropLockCommand, MaildropLockHolder,
        MovedTableEntry, NewMailbox, NewMessage, NewMessageBody, QuotaLimit, ReplacementMessage,
        Retention, RetentionOperation, RetentionQuery, ShardCommand, ShardQuery,
        SharedTableCommand, SharedTableId, SharedTableOp, SlotMoveCommand, SlotMoveStep,
        UploadChunkCommand, slot_of_table_key,
    },
};
use mailrook_types::{
    AccountId, Address, Domain, FlagUpdate, Flags, Keyword, MailboxId, MailboxName, MessageId,
    ModSeq, OperationId, ShardId, SpecialUse, StoreClientId, SystemFlags, ThreadId, Timestamp, Uid,
    UidSet, UploadId,
};

use crate::{Target, choices::Choices, records};

pub(crate) const SHARD_COMMANDS: Target = Target {
    name: "shard_commands",
    run: shard_commands,
    seeds: || {
        let mut seeds = vec![(0..=255).collect(), (0..=255).rev().collect()];
        seeds.push((0..400u32).map(|n| (n * 7 % 23) as u8).collect());
        seeds.push((0..600u32).map(|n| (n * n % 251) as u8).collect());
        seeds
    },
    dictionary: &[
        b"\0\0",
        b"\x01\0",
        b"\x05\0\0",
        b"\x05\x01\0",
        b"\x06\0",
        b"\x07\0",
        b"\x08\0",
        b"\x0c\0",
        b"\xff",
        b"\xfc\x80",
    ],
    len_max: 700,
    rounds: 4_000,
};

pub(crate) const RAW_COMMANDS: Target = Target {
    name: "raw_commands",
    run: raw_commands,
    seeds: records::seeds,
    dictionary: &[
        b"\0",
        b"\x01",
        b"\x05INBOX",
        b"\xff\xff\xff\xff\x0f",
        b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01",
        b"\xff\xff\xff\xff\xff\xff\xff\xff\x7f",
        b"\xfe\xff\xff\xff\xff\xff\xff\xff\xff\x01",
    ],
    len_max: 2_000,
    rounds: 20_000,
};

pub(crate) const META_COMMANDS: Target = Target {
    name: "meta_commands",
    run: meta_commands,
    seeds: || {
        let mut seeds = vec![(0..=255).collect(), (0..=255).rev().collect()];
        seeds.push((0..400u32).map(|n| (n * 11 % 29) as u8).collect());
        seeds
    },
    dictionary: &[b"\x02\0", b"\x05\0\0", b"\x0c\0\x01", b"\x07", b"\x06"],
    len_max: 500,
    rounds: 4_000,
};

/// Two replicas: one applies each command alone, the other several at a time.
struct Copies<M> {
    machine: M,
    one: MemoryStore,
    other: MemoryStore,
    waiting: Vec<(i64, Vec<u8>, Outcome)>,
}

/// Reply and notifications of a command, or the error that stops the replica.
type Outcome = Result<(Vec<u8>, Vec<(u64, u64)>), String>;

impl<M: StateMachine> Copies<M> {
    fn new(machine: M) -> Copies<M> {
        Copies { machine, one: MemoryStore::new(), other: MemoryStore::new(), waiting: Vec::new() }
    }

    fn apply(&mut self, now: i64, command: Vec<u8>, group: usize) -> Outcome {
        let snapshot = self.one.snapshot();
        let mut view = WriteOverlay::new(&snapshot as &dyn ReadView);
        let outcome = outcome(self.machine.apply(&mut view, now, &command));
        if outcome.is_ok() {
            write(&self.one, view);
        }
        self.waiting.push((now, command, outcome.clone()));
        if self.waiting.len() > group || outcome.is_err() {
            self.catch_up();
        }
        outcome
    }

    fn catch_up(&mut self) {
        let snapshot = self.other.snapshot();
        let mut view = WriteOverlay::new(&snapshot as &dyn ReadView);
        for (now, command, expected) in std::mem::take(&mut self.waiting) {
            let is = outcome(self.machine.apply(&mut view, now, &command));
            assert_eq!(is, expected, "the copies answer differently");
            if is.is_err() {
                // The replica stops; both lose their uncommitted changes.
                return;
            }
        }
        write(&self.other, view);
    }

    /// Fails unless both replicas have the same contents.
    fn compare(&mut self) {
        self.catch_up();
        let (one, other) = (self.one.snapshot(), self.other.snapshot());
        assert!(one.pairs().eq(other.pairs()), "the copies differ");
    }
}

fn outcome(applied: Result<mailrook_kv::ApplyResult, ApplyError>) -> Outcome {
    applied
        .map(|applied| (applied.reply, applied.change_notifications))
        .map_err(|error| error.to_string())
}

fn write(store: &MemoryStore, view: WriteOverlay<'_, dyn ReadView + '_>) {
    store.write(view.into_batch()).expect("a map takes everything");
}

/// Applies commands to a shard that the input chooses.
///
/// # Panics
/// If two replicas differ, an invariant is violated, or a repeated command is answered differently.
pub fn shard_commands(input: &[u8]) {
    let mut choices = Choices::new(input);
    let mut copies = Copies::new(ShardStateMachine);
    let mut now = 1_700_000_000_000;
    let mut n = 0;
    for account in 1..3 {
        n += 1;
        let change = AccountOperation::Account(AccountAdminOperation::Create {
            mailboxes: Vec::new(),
            quota: QuotaLimit::default(),
        });
        let create = account_command(account, records::op(n), change);
        copies.apply(now, create.encode(), 0).expect("it is well formed");
    }
    while !choices.is_empty() {
        // Usually soon after, sometimes days later, when everything has expired.
        now += match choices.byte() {
            byte @ 0xf0.. => i64::from(byte & 15) * 40_000_000,
            byte => i64::from(byte & 3),
        };
        n += 1;
        let command = shard_command(&mut choices, now, n);
        let bytes = command.encode();
        let group = choices.below(4);
        let reply = copies.apply(now, bytes.clone(), group).expect("it is well formed");
        if matches!(command, ShardCommand::Account(_)) && choices.flag() {
            let again = copies.apply(now, bytes, group).expect("it is well formed");
            assert_eq!(again.0, reply.0, "said again, {command:?} answers differently");
        }
        if choices.byte() & 3 == 0 {
            let question = query(&mut choices);
            let snapshot = copies.one.snapshot();
            execute_query(&snapshot, now, &question).expect("a well-kept shard can be asked");
        }
    }
    copies.compare();
    let (one, other) = (copies.one.snapshot(), copies.other.snapshot());
    let broken = check_invariants(&one).expect("a map can be read");
    assert!(broken.is_empty(), "{broken:#?}");
    let digests = (shard_digest(&one), shard_digest(&other));
    assert_eq!(digests.0.ok(), digests.1.ok());
}

fn account_command(account: u64, op: OperationId, change: AccountOperation) -> ShardCommand {
    let account = AccountId(account);
    ShardCommand::Account(AccountCommand { account, op, operation: change })
}

fn shard_command(choices: &mut Choices<'_>, now: i64, n: u64) -> ShardCommand {
    let account = account_id(choices).0;
    let op = OperationId {
        client: StoreClientId(1),
        sequence: choices.below(2) as u64,
        number: n,
        lowest_unanswered: n - (choices.below(4) as u64).min(n),
    };
    match choices.below(18) {
        17 => ShardCommand::MaildropLock(MaildropLockCommand {
            account: AccountId(account),
            holder: maildrop_holder(choices),
            step: match choices.below(4) {
                0 | 1 => MaildropLockAction::Take { lease_ms: choices.size() as u32 },
                2 => MaildropLockAction::Renew { lease_ms: choices.size() as u32 },
                _ => MaildropLockAction::Release,
            },
        }),
        0..=10 => account_command(account, op, change(choices, now)),
        11 => {
            let delivery = deliver(choices, op, now);
            match choices.below(4) {
                0 => ShardCommand::Deliver(delivery),
                1 => ShardCommand::DeliverTransmission { delivery, begun: None },
                _ => ShardCommand::DeliverTransmission {
                    delivery,
                    begun: Some(Timestamp(now.saturating_sub(choices.size() as i64))),
                },
            }
        }
        12 => {
            let message = &messages()[choices.below(3)];
            ShardCommand::Upload(UploadChunkCommand {
                upload: UploadId(choices.below(3).try_into().expect("a small number")),
                index: choices.size() as u32,
                expires: Timestamp(now.saturating_add(choices.size() as i64)),
                chunk: message.chunks()[0].clone(),
            })
        }
        13 => ShardCommand::Confirm((0..choices.below(3)).map(|_| confirmation(choices)).collect()),
        14 => ShardCommand::Table(SharedTableCommand {
            op,
            ops: (0..choices.below(4)).map(|_| table_op(choices, now)).collect(),
        }),
        15 => ShardCommand::MoveSlots(slots(choices, now)),
        16 if choices.below(4) == 0 => ShardCommand::IndexTables,
        16 if choices.below(8) == 0 => ShardCommand::SkipNumbers,
        16 if choices.below(8) == 0 => {
            let from = choices.size() as i64;
            ShardCommand::FreeBodies((from % 2 == 0).then_some(Timestamp(now.saturating_add(from))))
        }
        _ => ShardCommand::Tick,
    }
}

/// Holder of a maildrop's lock: one of few sessions.
fn maildrop_holder(choices: &mut Choices<'_>) -> MaildropLockHolder {
    MaildropLockHolder {
        client: StoreClientId(choices.below(2) as u64),
        session: choices.below(3) as u64,
    }
}

/// Step in moving slots, which may have keys in the tables or not.
fn slots(choices: &mut Choices<'_>, now: i64) -> SlotMoveCommand {
    let mut slots: Vec<u16> = (0..choices.below(3))
        .map(|_| slot_of_table_key(SharedTableId(choices.below(2) as u16), &[choices.byte() & 3]))
        .collect();
    if choices.below(8) == 0 {
        slots.push(choices.size() as u16);
    }
    slots.sort_unstable();
    let entry = |choices: &mut Choices<'_>| MovedTableEntry {
        table: SharedTableId(choices.below(2) as u16),
        key: vec![choices.byte() & 3],
        value: choices.bytes(9).to_vec(),
        expires: choices.flag().then(|| Timestamp(now.saturating_add(choices.size() as i64))),
    };
    SlotMoveCommand {
        move_id: choices.below(4) as u64,
        slots,
        step: match choices.below(6) {
            0 => SlotMoveStep::Begin,
            1 => SlotMoveStep::Fence,
            2 | 3 => SlotMoveStep::Install((0..choices.below(3)).map(|_| entry(choices)).collect()),
            4 => SlotMoveStep::Open,
            _ => SlotMoveStep::Drop,
        },
    }
}

fn email_update(choices: &mut Choices<'_>) -> EmailUpdate {
    let mailboxes = |choices: &mut Choices<'_>| -> Vec<_> {
        (0..choices.below(3)).map(|_| mailbox_id(choices)).collect()
    };
    EmailUpdate {
        message: MessageId(choices.below(9) as u64),
        flags: choices.flag().then(|| vec![(FlagUpdate::Add, flags(choices))]),
        mailboxes: match choices.below(3) {
            0 => None,
            1 => Some(MailboxesUpdate::Set(mailboxes(choices))),
            _ => Some(MailboxesUpdate::Change {
                add: mailboxes(choices),
                remove: mailboxes(choices),
            }),
        },
    }
}

fn change(choices: &mut Choices<'_>, now: i64) -> AccountOperation {
    match choices.below(29) {
        26 | 27 => AccountOperation::Retention(retention_operation(choices)),
        28 => AccountOperation::RestoreMessages {
            messages: ReplacementMessage::Carried(append_batch(choices)),
            uids: uids(choices),
        },
        25 => AccountOperation::UpdateEmailsWithTrashRoom(
            (0..choices.below(3)).map(|_| email_update(choices)).collect(),
        ),
        24 => AccountOperation::CopyWithAnyTrashRoom {
            mailbox: mailbox_id(choices),
            uids: uids(choices),
            to: mailbox_ref(choices),
        },
        23 => AccountOperation::RenameMailboxWithUses { from: name(choices), to: name(choices) },
        22 => AccountOperation::CreateMailboxWithUses(new_mailbox(choices)),
        21 => AccountOperation::StoreFlagsWithUndelete {
            mailbox: mailbox_id(choices),
            uids: UidSet::from_range(Uid::MIN..=Uid::MAX),
            unchanged_since: None,
            update: FlagUpdate::Replace,
            flags: flags(choices),
        },
        20 => AccountOperation::SetSpecialUse {
            mailbox: mailbox_id(choices),
            special_use: choices.pick(&[None, Some(SpecialUse::Sent), Some(SpecialUse::Trash)]),
        },
        19 => AccountOperation::DestroyMailbox {
            name: name(choices),
            mailbox: mailbox_id(choices),
            removes_messages: choices.flag(),
        },
        18 => AccountOperation::IndexEmails(
            (0..choices.below(9))
                .map(|_| (MessageId(choices.size()), vec![choices.size()]))
                .collect(),
        ),
        17 => AccountOperation::UpdateEmails(
            (0..choices.below(3)).map(|_| email_update(choices)).collect(),
        ),
        16 => AccountOperation::Annotate {
            mailbox: mailbox_id(choices),
            annotations: (0..choices.below(3))
                .map(|_| AnnotationUpdate {
                    entry: choices.pick(&["/private/a", "/shared/b"]).to_owned(),
                    value: choices.flag().then(|| choices.bytes(9).to_vec()),
                })
                .collect(),
        },
        15 => AccountOperation::CloseMaildrop {
            holder: maildrop_holder(choices),
            mailbox: mailbox_id(choices),
            uids: uids(choices),
        },
        0 => AccountOperation::Account(AccountAdminOperation::SetQuota(quota(choices))),
        1 => AccountOperation::CreateMailbox(new_mailbox(choices)),
        2 => AccountOperation::DeleteMailbox(name(choices)),
        3 => AccountOperation::RenameMailbox { from: name(choices), to: name(choices) },
        4 => AccountOperation::Subscribe { name: name(choices), subscribed: choices.flag() },
        5..=7 => AccountOperation::Append(append_batch(choices)),
        8 | 9 => AccountOperation::StoreFlags {
            mailbox: mailbox_id(choices),
            uids: uids(choices),
            unchanged_since: choices.flag().then(|| ModSeq(choices.size())),
            update: choices.pick(&[FlagUpdate::Add, FlagUpdate::Remove, FlagUpdate::Replace]),
            flags: flags(choices),
        },
        10 => AccountOperation::Copy {
            mailbox: mailbox_id(choices),
            uids: uids(choices),
            to: mailbox_ref(choices),
            remove_originals: choices.flag(),
        },
        11 => AccountOperation::Expunge {
            mailbox: mailbox_id(choices),
            uids: choices.flag().then(|| uids(choices)),
        },
        12 => AccountOperation::Remove { mailbox: mailbox_id(choices), uids: uids(choices) },
        13 => AccountOperation::AppendUploaded {
            upload: UploadId(choices.below(3).try_into().expect("a small number")),
            digests: vec![[choices.byte(); 32]; choices.below(60)],
        },
        _ if choices.below(8) == 0 => AccountOperation::Account(AccountAdminOperation::Delete),
        _ => AccountOperation::Account(AccountAdminOperation::create(
            vec![new_mailbox(choices)],
            QuotaLimit { storage_bytes: Some(now as u64), messages: None },
            retention(choices),
        )),
    }
}

fn append_batch(choices: &mut Choices<'_>) -> AppendBatch {
    AppendBatch {
        mailbox: mailbox_ref(choices),
        messages: (0..=choices.below(3))
            .map(|_| NewMessage {
                body: body(choices),
                prefix: choices.bytes(20).to_vec(),
                internal_date: Timestamp(choices.size() as i64),
                flags: flags(choices),
            })
            .collect(),
    }
}

fn retention(choices: &mut Choices<'_>) -> Retention {
    Retention {
        keeps_deleted: choices.below(4) > 0,
        has_legal_hold: choices.flag(),
        excess_bytes: if choices.below(8) == 0 { choices.size() } else { 0 },
    }
}

fn retention_operation(choices: &mut Choices<'_>) -> RetentionOperation {
    let ids = |choices: &mut Choices<'_>| -> Vec<_> {
        (0..choices.below(6)).map(|_| MessageId(choices.below(9) as u64)).collect()
    };
    match choices.below(6) {
        0 => RetentionOperation::Restore { messages: ids(choices), to: mailbox_id(choices) },
        1 => RetentionOperation::End(ids(choices)),
        2 => RetentionOperation::MarkRemoved(vec![messages()[choices.below(3)].hash()]),
        _ => RetentionOperation::Set {
            retention: retention(choices),
            version: choices.pick(&[0, 0, 1, 2]),
        },
    }
}

fn deliver(choices: &mut Choices<'_>, op: OperationId, now: i64) -> DeliverCommand {
    DeliverCommand {
        op,
        body: body(choices),
        received: Timestamp(now),
        key: choices.flag().then(|| DeduplicationKey([choices.byte() & 3; 32])),
        recipients: (0..=choices.below(3))
            .map(|_| DeliverCommandRecipient {
                account: account_id(choices),
                mailbox: choices.flag().then(|| name(choices)),
                instead_of: None,
                prefix: choices.bytes(20).to_vec(),
                flags: flags(choices),
            })
            .collect(),
        confirmed_acks: (0..choices.below(3)).map(|_| confirmation(choices)).collect(),
    }
}

fn confirmation(choices: &mut Choices<'_>) -> DeliveryAckConfirmation {
    DeliveryAckConfirmation {
        account: account_id(choices),
        mailbox: mailbox_id(choices),
        uid: Uid::new(choices.below(4) as u32 + 1).unwrap_or(Uid::MIN),
        key: DeduplicationKey([choices.byte() & 3; 32]),
    }
}

fn table_op(choices: &mut Choices<'_>, now: i64) -> (SharedTableId, Vec<u8>, SharedTableOp) {
    let key = vec![choices.byte() & 3];
    let value = choices.bytes(9).to_vec();
    let expires = choices.flag().then(|| Timestamp(now.saturating_add(choices.size() as i64)));
    let op = match choices.below(4) {
        0 => SharedTableOp::Put { value, expires },
        1 => SharedTableOp::CompareAndPut {
            expected: choices.flag().then(|| choices.bytes(9).to_vec()),
            value,
            expires,
        },
        2 => SharedTableOp::Add { delta: choices.size() as i64, expires },
        _ => SharedTableOp::Delete,
    };
    (SharedTableId(choices.below(2) as u16), key, op)
}

fn quota(choices: &mut Choices<'_>) -> QuotaLimit {
    QuotaLimit {
        storage_bytes: choices.flag().then(|| choices.size()),
        messages: choices.flag().then(|| choices.size()),
    }
}

fn new_mailbox(choices: &mut Choices<'_>) -> NewMailbox {
    NewMailbox {
        name: name(choices),
        special_use: choices.pick(&[None, None, Some(SpecialUse::Sent), Some(SpecialUse::Trash)]),
        subscribed: choices.flag(),
    }
}

fn name(choices: &mut Choices<'_>) -> MailboxName {
    let text = choices.pick(&[
        "INBOX",
        "INBOX",
        "A",
        "A/B",
        "A/B/C",
        "INBOX/X",
        "Z",
        "A/B/C/D/E",
        "ü",
        "Trash",
        "Trash/A",
    ]);
    MailboxName::parse(text).expect("these are names")
}

fn mailbox_id(choices: &mut Choices<'_>) -> MailboxId {
    // Usually INBOX, which has the first ID.
    MailboxId(choices.pick(&[1, 1, 1, 1, 2, 3, 4, 0, KEPT_MAILBOX_ID.0]))
}

fn mailbox_ref(choices: &mut Choices<'_>) -> MailboxRef {
    match choices.below(9) {
        0..=3 => MailboxRef::Id(mailbox_id(choices)),
        4..=7 => MailboxRef::Name(name(choices)),
        _ => MailboxRef::Kept { folder: name(choices), is_draft: choices.flag() },
    }
}

fn uids(choices: &mut Choices<'_>) -> UidSet {
    let mut set = UidSet::new();
    for _ in 0..choices.pick(&[1, 1, 2, 0]) {
        // Usually UIDs that may exist.
        let uid = |choices: &mut Choices<'_>| {
            let number = match choices.byte() {
                byte @ 0xf0.. => u32::MAX - u32::from(byte & 3),
                byte => u32::from(byte & 15),
            };
            Uid::new(number).unwrap_or(Uid::MIN)
        };
        let (a, b) = (uid(choices), uid(choices));
        set.insert_range(a.min(b)..=a.max(b));
    }
    set
}

fn account_id(choices: &mut Choices<'_>) -> AccountId {
    // The third account does not exist.
    AccountId(choices.pick(&[1, 1, 1, 1, 1, 2, 2, 3]))
}

fn flags(choices: &mut Choices<'_>) -> Flags {
    let mut flags = Flags::system(SystemFlags::from_bits(choices.byte()));
    for _ in 0..choices.below(3) {
        let keyword = choices.pick(&["a", "b", "$Junk", "c"]);
        flags.insert_keyword(Keyword::parse(keyword).expect("these are keywords"));
    }
    flags
}

fn body(choices: &mut Choices<'_>) -> NewMessageBody {
    let message = &messages()[choices.below(3)];
    if choices.below(4) > 0 {
        return message.to_new_body(BodySource::Inline(message.chunks().to_vec()));
    }
    let digest =
        |chunk: &mailrook_store_api::shard::BodyChunk| *blake3::hash(&chunk.bytes).as_bytes();
    message.to_new_body(BodySource::Uploaded {
        upload: UploadId(choices.below(3).try_into().expect("a small number")),
        digests: message.chunks().iter().map(digest).collect(),
    })
}

fn messages() -> &'static [PreparedMessage; 3] {
    static MESSAGES: OnceLock<[PreparedMessage; 3]> = OnceLock::new();
    MESSAGES.get_or_init(|| {
        [&b"Subject: a\r\n\r\na\r\n"[..], b"b", b"From: c@d.test\r\n\r\n"]
            .map(|raw| PreparedMessage::new(raw).expect("they are small"))
    })
}

fn query(choices: &mut Choices<'_>) -> ShardQuery {
    let account = AccountId(choices.below(4) as u64);
    let mailbox = mailbox_id(choices);
    let limit = choices.size() as u32;
    match choices.below(22) {
        21 => ShardQuery::Retention {
            account,
            query: match choices.below(3) {
                0 => RetentionQuery::State,
                1 => RetentionQuery::Messages { uids: uids(choices), limit },
                _ => {
                    RetentionQuery::Removed { after: choices.flag().then(|| messages()[0].hash()) }
                }
            },
        },
        0 => ShardQuery::Mailboxes { account },
        1 => ShardQuery::Status { account, mailbox: mailbox_ref(choices) },
        2 => ShardQuery::Uids { account, mailbox },
        3 => ShardQuery::Index { account, mailbox, uids: uids(choices), limit },
        4 => {
            let since = ModSeq(choices.size());
            ShardQuery::Changes {
                account,
                mailbox,
                since,
                uids: choices.flag().then(|| uids(choices)),
                after: choices.flag().then(|| MailboxChangeCursor {
                    modseq: ModSeq(choices.size()),
                    block: choices.byte().into(),
                }),
                limit,
            }
        }
        5 => ShardQuery::Details { account, mailbox, uids: uids(choices), limit },
        6 => ShardQuery::Signatures { account, mailbox, uids: uids(choices), limit },
        7 => {
            let hash = messages()[choices.below(3)].hash();
            ShardQuery::Chunks { hash, first: choices.size() as u32, count: limit }
        }
        8 => ShardQuery::Quota { account },
        12 => ShardQuery::Annotations {
            account,
            mailbox: choices.flag().then_some(mailbox),
            with_values: choices.flag(),
        },
        13 => ShardQuery::AccountChanges { account, since: ModSeq(choices.size()) },
        17 => ShardQuery::Emails {
            account,
            messages: (1..9).map(MessageId).collect(),
            with_details: choices.flag(),
        },
        18 => ShardQuery::Threads { account, threads: (0..9).map(ThreadId).collect() },
        19 => ShardQuery::EmailChanges { account, since: ModSeq(choices.size()), limit },
        20 => ShardQuery::MailboxListChanges { account, since: ModSeq(choices.size()) },
        15 => ShardQuery::MailboxesByPrefix {
            account,
            prefix: ["", "I", "INBOX/"][choices.below(3)].to_owned(),
        },
        14 => ShardQuery::UidsByFlags {
            account,
            mailbox,
            uids: choices.flag().then(|| uids(choices)),
            with: SystemFlags::from_bits(choices.byte()),
            without: SystemFlags::from_bits(choices.byte()),
        },
        9 => ShardQuery::TableGet { table: SharedTableId(0), key: vec![choices.byte() & 3] },
        10 if choices.flag() => ShardQuery::TableRange {
            table: SharedTableId(choices.below(2) as u16),
            keys: choices.bytes(1).to_vec()..choices.bytes(2).to_vec(),
            slots: (0..4_096).step_by(choices.below(3) + 1).collect(),
            limit,
        },
        10 => ShardQuery::TableScanSlots {
            table: SharedTableId(choices.below(2) as u16),
            prefix: choices.bytes(1).to_vec(),
            slots: (0..4_096).step_by(choices.below(3) + 1).collect(),
            after: None,
            limit,
        },
        11 => ShardQuery::SlotEntries {
            fenced_by: choices.flag().then(|| choices.below(4) as u64),
            slots: (0..choices.below(4))
                .map(|_| slot_of_table_key(SharedTableId(0), &[choices.byte() & 3]))
                .collect(),
            after: choices
                .flag()
                .then(|| (choices.size() as u16, SharedTableId(0), choices.bytes(2).to_vec())),
        },
        _ => ShardQuery::TableScan {
            table: SharedTableId(choices.below(2) as u16),
            prefix: choices.bytes(1).to_vec(),
            after: choices.flag().then(|| (choices.size() as u16, choices.bytes(2).to_vec())),
            limit,
        },
    }
}

/// Applies a command from unchecked bytes to a shard and a directory with some data.
///
/// # Panics
/// If the command stops the process, or two replicas differ.
pub fn raw_commands(input: &[u8]) {
    // An account with a message.
    static BEFORE: OnceLock<Vec<Vec<u8>>> = OnceLock::new();
    let before = BEFORE.get_or_init(|| records::seeds().into_iter().take(2).collect());
    let mut shard = Copies::new(ShardStateMachine);
    for command in before {
        shard.apply(1_700_000_000_000, command.clone(), 0).expect("it is well formed");
    }
    let applied = shard.apply(1_700_000_100_000, input.to_vec(), 0);
    let _ = shard.apply(1_700_000_200_000, ShardCommand::Tick.encode(), 0);
    if applied.is_ok() {
        shard.compare();
    }
    let snapshot = shard.one.snapshot();
    if let Ok(question) = ShardQuery::decode(input) {
        let _ = execute_query(&snapshot, 1_700_000_200_000, &question);
    }
    let mut meta = Copies::new(MetaStateMachine);
    for command in setup() {
        meta.apply(1_700_000_000_000, command.encode(), 0).expect("it is well formed");
    }
    let _ = meta.apply(1_700_000_100_000, input.to_vec(), 0);
    if let Ok(question) = MetaQuery::decode(input) {
        let _ = answer_meta(&meta.one.snapshot(), 1_700_000_200_000, &question);
    }
}

/// Commands for a directory with a domain, an account and an alias.
fn setup() -> Vec<MetaCommand> {
    let account = NewAccount {
        address: address_of(0),
        credential: None,
        quota_storage_bytes: None,
        quota_messages: None,
    };
    vec![
        MetaCommand::SetShards(vec![ShardId(1), ShardId(2)]),
        MetaCommand::AddDomain(domain_of(0)),
        MetaCommand::AddAccount(account),
        MetaCommand::AddAlias { address: address_of(1), targets: vec![address_of(0)] },
    ]
}

fn domain_of(index: usize) -> Domain {
    Domain::parse(["example.test", "b.test", "c.test"][index % 3]).expect("these are domains")
}

fn address_of(index: usize) -> Address {
    let local = ["a", "b", "postmaster", "abuse", "a+x", "c", "A"][index % 7];
    let domain = domain_of(index / 7);
    Address::parse(&format!("{local}@{domain}")).expect("these are addresses")
}

/// Applies commands to the directory that the input chooses.
///
/// # Panics
/// If two replicas differ, or a query fails.
pub fn meta_commands(input: &[u8]) {
    let mut choices = Choices::new(input);
    let mut copies = Copies::new(MetaStateMachine);
    let mut now = 1_700_000_000_000;
    for command in setup() {
        copies.apply(now, command.encode(), 0).expect("it is well formed");
    }
    while !choices.is_empty() {
        now += 1;
        let command = meta_command(&mut choices);
        let group = choices.below(4);
        copies.apply(now, command.encode(), group).expect("it is well formed");
        let address = address_of(choices.below(21));
        let snapshot = copies.one.snapshot();
        for question in [
            MetaQuery::Resolve(address.clone()),
            MetaQuery::Login(address.to_string()),
            MetaQuery::Accounts {
                domain: choices.flag().then(|| domain_of(0)),
                after: Some(address.clone()),
                limit: 5,
            },
            MetaQuery::Aliases {
                domain: None,
                after: choices.flag().then_some(address),
                limit: u32::MAX,
            },
            MetaQuery::Domains { after: None, limit: 1 },
            MetaQuery::Shards,
            MetaQuery::SlotMap,
            MetaQuery::SlotMove,
        ] {
            answer_meta(&snapshot, now, &question).expect("a well-kept directory can be asked");
        }
    }
    copies.compare();
}

fn meta_command(choices: &mut Choices<'_>) -> MetaCommand {
    let address = address_of(choices.below(21));
    let domain = domain_of(choices.below(3));
    match choices.below(19) {
        0 => MetaCommand::GrantClient { nonce: [choices.byte() & 3; 16] },
        1 => MetaCommand::SetShards((0..choices.below(4) as u32).map(ShardId).collect()),
        2 => MetaCommand::AddDomain(domain),
        3 => MetaCommand::RemoveDomain(domain),
        4 => MetaCommand::SetCatchAll { domain, target: choices.flag().then_some(address) },
        5 => MetaCommand::AddAccount(NewAccount {
            address,
            credential: choices.flag().then(|| credential(choices)),
            quota_storage_bytes: None,
            quota_messages: choices.flag().then(|| choices.size()),
        }),
        6 => MetaCommand::RemoveAccount(address),
        7 => MetaCommand::RenameAccount { from: address, to: address_of(choices.below(21)) },
        8 => MetaCommand::SetEnabled { address, enabled: choices.flag() },
        9 => MetaCommand::SetQuota { address, storage_bytes: Some(choices.size()), messages: None },
        10 => MetaCommand::PutCredential { address, credential: credential(choices) },
        11 => {
            MetaCommand::RemoveCredential { address, name: choices.pick(&["main", "x"]).to_owned() }
        }
        12 => MetaCommand::AddAlias { address, targets: targets(choices) },
        13 => MetaCommand::RemoveAlias { address, targets: targets(choices) },
        14 => MetaCommand::BeginSlotMove {
            epoch_before: choices.below(6) as u64,
            slots: (0..choices.below(4) as u16)
                .map(|slot| slot * 2)
                .chain(choices.flag().then(|| choices.size() as u16))
                .collect(),
            from: ShardId(choices.below(4) as u32),
            to: ShardId(choices.below(4) as u32),
        },
        15 => MetaCommand::FinishSlotMove { id: choices.below(4) as u64 },
        16 => MetaCommand::ForgetSlotMove { id: choices.below(4) as u64 },
        17 => {
            MetaCommand::PutSetting { name: setting_name(choices), value: setting_value(choices) }
        }
        _ => MetaCommand::CompareAndPutSetting {
            name: setting_name(choices),
            expected: setting_value(choices),
            value: setting_value(choices),
        },
    }
}

fn setting_name(choices: &mut Choices<'_>) -> String {
    choices.pick(&["postmaster", "abuse", "x", ""]).to_owned()
}

fn setting_value(choices: &mut Choices<'_>) -> Option<Vec<u8>> {
    choices.flag().then(|| choices.bytes(9).to_vec())
}

fn targets(choices: &mut Choices<'_>) -> Vec<Address> {
    (0..choices.below(4)).map(|_| address_of(choices.below(21))).collect()
}

fn credential(choices: &mut Choices<'_>) -> Credential {
    Credential {
        name: choices.pick(&["main", "x", "", "y"]).to_owned(),
        scopes: vec![choices.pick(&[CredentialScope::Imap, CredentialScope::Smtp])],
        verifier: choices.array::<4>().to_vec(),
        version: choices.size(),
        created: Timestamp(0),
    }
}
