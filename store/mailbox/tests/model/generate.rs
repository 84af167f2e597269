//! Generation of commands from random bytes, with few names and numbers, so that commands often
//! affect each other.

use mailrook_mailbox::{
    AccountAdminOperation, AccountCommand, AccountOperation, AnnotationUpdate, AppendBatch,
    BodyChunk, BodyChunkCodec, BodySource, DeduplicationKey, DeliverCommand,
    DeliverCommandRecipient, DeliveryAckConfirmation, DeliveryOutcome, MailboxRef,
    MaildropLockAction, MaildropLockCommand, MaildropLockHolder, MovedTableEntry, NewMailbox,
    NewMessage, NewMessageBody, QuotaLimit, ShardCommand, ShardReply, SharedTableCommand,
    SharedTableId, SharedTableOp, SlotMoveCommand, SlotMoveStep, SplitChunk, UploadChunkCommand,
    slot_of_table_key,
};
use mailrook_types::{
    AccountId, BlobHash, FlagUpdate, Flags, Keyword, MailboxId, MailboxName, ModSeq, OperationId,
    SpecialUse, StoreClientId, SystemFlags, Timestamp, Uid, UidSet, UploadId,
};

pub const ACCOUNTS: u64 = 3;
pub const NAMES: [&str; 12] =
    ["INBOX", "a", "a/b", "a/b/c", "b", "b/a", "INBOX/x", "c/d", "d", "Trash", "Trash/a", "junk"];
const KEYWORDS: [&str; 4] = ["$Junk", "Work", "WORK", "later"];
pub const BODIES: u8 = 6;
pub const TABLES: u16 = 2;
pub const TABLE_KEYS: u8 = 5;

/// State of the clients: what they have sent so far.
#[derive(Default)]
pub struct Clients {
    next_n: [u64; 3],
    answered: [u64; 3],
    pub sent: Vec<ShardCommand>,
    delivered: Vec<DeliveryAckConfirmation>,
    /// Number of the latest slot move.
    moves: u64,
}

/// Random bytes that are consumed one by one.
pub struct Dice<'a>(pub &'a [u8]);

impl Dice<'_> {
    pub fn roll(&mut self, sides: u64) -> u64 {
        let (first, rest) = self.0.split_first().unwrap_or((&0, &[]));
        self.0 = rest;
        u64::from(*first) % sides
    }

    pub fn one<T: Copy>(&mut self, of: &[T]) -> T {
        of[self.roll(of.len() as u64) as usize]
    }

    fn name(&mut self) -> MailboxName {
        MailboxName::parse(self.one(&NAMES)).unwrap()
    }

    fn mailbox(&mut self) -> MailboxId {
        MailboxId(self.roll(6) + 1)
    }

    fn mailbox_ref(&mut self) -> MailboxRef {
        if self.roll(2) == 0 {
            MailboxRef::Id(self.mailbox())
        } else {
            MailboxRef::Name(self.name())
        }
    }

    fn uids(&mut self) -> UidSet {
        let mut uids = UidSet::new();
        for _ in 0..=self.roll(2) {
            let first = self.roll(12) as u32 + 1;
            let last = if self.roll(4) == 0 { u32::MAX } else { first + self.roll(5) as u32 };
            uids.insert_range(Uid::new(first).unwrap()..=Uid::new(last).unwrap());
        }
        uids
    }

    pub fn flags(&mut self) -> Flags {
        let bits = self.roll(32) as u8;
        let mut flags = Flags::system(SystemFlags::from_bits(bits));
        for _ in 0..self.roll(3) {
            flags.insert_keyword(Keyword::parse(self.one(&KEYWORDS)).unwrap());
        }
        flags
    }

    fn special_use(&mut self) -> Option<SpecialUse> {
        self.one(&[None, None, Some(SpecialUse::Sent), Some(SpecialUse::Junk)])
    }

    fn new_mailbox(&mut self) -> NewMailbox {
        NewMailbox {
            name: self.name(),
            special_use: self.special_use(),
            subscribed: self.roll(2) == 0,
        }
    }

    fn annotation(&mut self) -> AnnotationUpdate {
        AnnotationUpdate {
            entry: self.one(&["/private/comment", "/shared/x"]).to_owned(),
            value: self.one(&[None, Some(&b""[..]), Some(b"one")]).map(<[u8]>::to_vec),
        }
    }

    fn quota(&mut self) -> QuotaLimit {
        QuotaLimit {
            storage_bytes: self.one(&[None, None, Some(2_000_000)]),
            messages: self.one(&[None, None, Some(8), Some(20)]),
        }
    }

    fn expires(&mut self, now: i64) -> Option<Timestamp> {
        self.one(&[None, Some(-1), Some(0), Some(500), Some(5_000), Some(3_600_000)])
            .map(|span| Timestamp(now + span))
    }

    /// Picks one of a few sessions, so that they compete.
    fn holder(&mut self) -> MaildropLockHolder {
        MaildropLockHolder { client: StoreClientId(self.roll(3) + 1), session: self.roll(3) }
    }

    fn maildrop_step(&mut self) -> MaildropLockAction {
        let lease_ms = self.one(&[0, 5, 2_000, 4_000_000, u32::MAX]);
        match self.roll(6) {
            0..=2 => MaildropLockAction::Take { lease_ms },
            3 | 4 => MaildropLockAction::Renew { lease_ms },
            _ => MaildropLockAction::Release,
        }
    }

    fn body(&mut self) -> NewMessageBody {
        let number = self.roll(BODIES.into()) as u8;
        let uploaded = self.roll(3) == 0;
        body(number, uploaded.then_some(self.roll(2)))
    }
}

/// Chunks of one of the bodies. The larger ones have two. Parts repeat between bodies, between the
/// chunks of a body, and within a chunk.
pub fn chunks(number: u8) -> Vec<BodyChunk> {
    let chunk = |at: u8| {
        let own = [number, at, 7];
        let split = SplitChunk {
            base64_len: 90,
            layout: &own,
            parts: vec![&own[2..], &own[..1], &own[1..], &own[2..]],
        };
        let (codec, bytes) = match number {
            1 => (BodyChunkCodec::Lz4, own.to_vec()),
            2 => (BodyChunkCodec::Zstd, own.to_vec()),
            _ => (BodyChunkCodec::Split, split.encode()),
        };
        BodyChunk { codec, bytes }
    };
    let count = size(number).div_ceil(BodyChunk::RAW_LEN as u32) as u8;
    (0..count).map(chunk).collect()
}

pub fn size(number: u8) -> u32 {
    [0, 5, 100, 4096, 300_000, 262_144][usize::from(number)]
}

pub fn hash(number: u8) -> BlobHash {
    BlobHash([number + 1; 32])
}

/// Number of a body.
pub fn number_of(hash: &BlobHash) -> u8 {
    (0..BODIES).find(|number| self::hash(*number) == *hash).unwrap()
}

fn upload_id(number: u8, place: u64) -> UploadId {
    UploadId(u128::from(number) * 10 + u128::from(place))
}

pub fn body(number: u8, uploaded: Option<u64>) -> NewMessageBody {
    let source = match uploaded {
        None => BodySource::Inline(chunks(number)),
        Some(place) => BodySource::Uploaded {
            upload: upload_id(number, place),
            digests: chunks(number)
                .iter()
                .map(|chunk| *blake3::hash(&chunk.bytes).as_bytes())
                .collect(),
        },
    };
    NewMessageBody {
        hash: hash(number),
        size: size(number),
        crlf_growth: u32::from(number),
        source,
        detail: detail(number),
        signature: vec![number; 2],
    }
}

/// Detail with thread keys, as since feature level 12, or without. Accounts whose first message has them
/// have an index of emails.
fn detail(number: u8) -> Vec<u8> {
    if number < 2 {
        return vec![number; 3];
    }
    let mut detail = vec![2, 16];
    for key in [u64::from(number), u64::from(number % 2)] {
        detail.extend_from_slice(&key.to_le_bytes());
    }
    detail
}

impl Clients {
    fn op(&mut self, dice: &mut Dice<'_>) -> OperationId {
        let sequence = dice.roll(3) as usize;
        if dice.roll(8) == 0 {
            // An arbitrary number, mostly a stale one.
            let n = dice.roll(10) + 1;
            return OperationId {
                client: StoreClientId(9),
                sequence: 0,
                number: n,
                lowest_unanswered: n.min(dice.roll(10) + 1),
            };
        }
        self.next_n[sequence] += 1;
        let n = self.next_n[sequence];
        if dice.roll(3) == 0 {
            self.answered[sequence] = n - 1 - dice.roll(4).min(n - 1);
        }
        let lowest_unanswered = (self.answered[sequence] + 1).min(n);
        OperationId {
            client: StoreClientId(1 + sequence as u64 / 2),
            sequence: sequence as u64,
            number: n,
            lowest_unanswered,
        }
    }

    /// Creates an account with a few mailboxes.
    pub fn create(&mut self, account: u64) -> ShardCommand {
        let new = |name: &str| NewMailbox {
            name: MailboxName::parse(name).unwrap(),
            special_use: None,
            subscribed: false,
        };
        let command = ShardCommand::Account(AccountCommand {
            account: AccountId(account),
            op: OperationId {
                client: StoreClientId(7),
                sequence: 7,
                number: account,
                lowest_unanswered: account,
            },
            operation: AccountOperation::Account(AccountAdminOperation::Create {
                mailboxes: ["a/b", "b", "d"].map(new).into(),
                quota: QuotaLimit::default(),
            }),
        });
        self.sent.push(command.clone());
        command
    }

    /// Generates the next command.
    pub fn next(&mut self, now: i64, bytes: &[u8]) -> ShardCommand {
        let mut dice = Dice(bytes);
        if dice.roll(6) == 0 && !self.sent.is_empty() {
            let at = dice.roll(self.sent.len() as u64) as usize;
            return self.sent[self.sent.len() - 1 - at].clone();
        }
        let command = self.fresh(now, &mut dice);
        self.sent.push(command.clone());
        command
    }

    fn fresh(&mut self, now: i64, dice: &mut Dice<'_>) -> ShardCommand {
        match dice.roll(18) {
            16 | 17 => ShardCommand::MaildropLock(MaildropLockCommand {
                account: AccountId(dice.roll(ACCOUNTS - 1) + 1),
                holder: dice.holder(),
                step: dice.maildrop_step(),
            }),
            0 => ShardCommand::Deliver(self.deliver(now, dice)),
            1 => {
                let delivery = self.deliver(now, dice);
                let begun = dice.one(&[None, Some(0), Some(1), Some(5), Some(2_000)]);
                let begun = begun.map(|before: i64| Timestamp(now - before));
                ShardCommand::DeliverTransmission { delivery, begun }
            }
            2 => {
                let number = dice.roll(BODIES.into()) as u8;
                let mut chunks = chunks(number);
                let index = dice.roll(2) as usize;
                let spare = BodyChunk { codec: BodyChunkCodec::Raw, bytes: vec![1] };
                ShardCommand::Upload(UploadChunkCommand {
                    upload: upload_id(number, dice.roll(2)),
                    index: index as u32,
                    expires: Timestamp(now + dice.one(&[0, 60_000, 7_200_000, 1 << 50])),
                    chunk: if index < chunks.len() { chunks.swap_remove(index) } else { spare },
                })
            }
            3 => ShardCommand::Confirm(vec![self.confirmation(dice)]),
            4 if dice.roll(8) == 0 => ShardCommand::SkipNumbers,
            4 if dice.roll(3) == 0 => ShardCommand::FreeBodies(None),
            4 if dice.roll(2) == 0 => ShardCommand::IndexTables,
            4 => ShardCommand::Tick,
            5 if dice.roll(2) == 0 => ShardCommand::MoveSlots(self.slots(now, dice)),
            5 | 6 => {
                ShardCommand::Table(SharedTableCommand { op: self.op(dice), ops: table(now, dice) })
            }
            _ => ShardCommand::Account(AccountCommand {
                account: AccountId(dice.roll(ACCOUNTS - 1) + 1),
                op: self.op(dice),
                operation: change(now, dice),
            }),
        }
    }

    fn deliver(&mut self, now: i64, dice: &mut Dice<'_>) -> DeliverCommand {
        let mut recipients = Vec::new();
        for _ in 0..=dice.roll(3) {
            recipients.push(DeliverCommandRecipient {
                account: AccountId(dice.roll(ACCOUNTS) + 1),
                mailbox: (dice.roll(3) == 0).then(|| dice.name()),
                instead_of: (dice.roll(3) == 0).then(|| dice.name()),
                prefix: vec![b'x'; dice.roll(20) as usize],
                flags: dice.flags(),
            });
        }
        DeliverCommand {
            op: self.op(dice),
            body: dice.body(),
            received: Timestamp(now - dice.roll(100) as i64),
            key: dice
                .one(&[None, Some(1), Some(1), Some(2)])
                .map(|key| DeduplicationKey([key; 32])),
            recipients,
            confirmed_acks: (0..dice.roll(3)).map(|_| self.confirmation(dice)).collect(),
        }
    }

    /// Step of a slot move, mostly of the latest one.
    fn slots(&mut self, now: i64, dice: &mut Dice<'_>) -> SlotMoveCommand {
        let entry = |dice: &mut Dice<'_>, keys: &[(SharedTableId, Vec<u8>)]| {
            let (table, key) = keys[dice.roll(keys.len() as u64) as usize].clone();
            MovedTableEntry {
                table,
                key,
                value: dice.one(&[b"v", b"w"]).to_vec(),
                expires: dice.expires(now),
            }
        };
        let keys: Vec<_> = (0..=dice.roll(2)).map(|_| table_key(dice)).collect();
        let mut slots: Vec<u16> =
            (keys.iter()).map(|(table, key)| slot_of_table_key(*table, key)).collect();
        slots.sort_unstable();
        slots.dedup();
        let step = match dice.roll(6) {
            0 => SlotMoveStep::Begin,
            1 => SlotMoveStep::Fence,
            2 | 3 => SlotMoveStep::Install((0..dice.roll(4)).map(|_| entry(dice, &keys)).collect()),
            4 => SlotMoveStep::Open,
            _ => SlotMoveStep::Drop,
        };
        self.moves += u64::from(dice.roll(4) == 0);
        SlotMoveCommand { move_id: self.moves.saturating_sub(dice.one(&[0, 0, 0, 1])), slots, step }
    }

    /// Confirmation of a delivery, be it the latest or one confirmed long ago.
    fn confirmation(&mut self, dice: &mut Dice<'_>) -> DeliveryAckConfirmation {
        if dice.roll(5) > 0 && !self.delivered.is_empty() {
            let back = dice.roll(self.delivered.len().min(6) as u64) as usize;
            return self.delivered[self.delivered.len() - 1 - back];
        }
        DeliveryAckConfirmation {
            account: AccountId(dice.roll(ACCOUNTS) + 1),
            mailbox: MailboxId(dice.roll(3) + 1),
            uid: Uid::new(dice.roll(6) as u32 + 1).unwrap(),
            key: DeduplicationKey([dice.roll(2) as u8 + 1; 32]),
        }
    }

    /// Processes the reply to a command. Its deliveries can be confirmed from then on.
    pub fn hear(&mut self, command: &ShardCommand, reply: &ShardReply) {
        let (
            ShardCommand::Deliver(deliver)
            | ShardCommand::DeliverTransmission { delivery: deliver, .. },
            ShardReply::Deliver(outcomes),
        ) = (command, reply)
        else {
            return;
        };
        let Some(key) = deliver.key else { return };
        for (recipient, outcome) in deliver.recipients.iter().zip(outcomes) {
            if let DeliveryOutcome::Delivered(place) | DeliveryOutcome::Duplicate(place) = outcome {
                self.delivered.push(DeliveryAckConfirmation {
                    account: recipient.account,
                    mailbox: place.mailbox,
                    uid: place.uid,
                    key,
                });
            }
        }
    }
}

fn table(now: i64, dice: &mut Dice<'_>) -> Vec<(SharedTableId, Vec<u8>, SharedTableOp)> {
    let mut ops = Vec::new();
    for _ in 0..=dice.roll(2) {
        let value = dice.one(&[&b"v"[..], b"w", &[1, 0, 0, 0, 0, 0, 0, 0]]).to_vec();
        let op = match dice.roll(4) {
            0 => SharedTableOp::Put { value, expires: dice.expires(now) },
            1 => SharedTableOp::CompareAndPut {
                expected: dice.one(&[None, Some(b"v")]).map(|value: &[u8; 1]| value.to_vec()),
                value,
                expires: dice.expires(now),
            },
            2 => SharedTableOp::Add {
                delta: dice.one(&[1, -3, i64::MAX]),
                expires: dice.expires(now),
            },
            _ => SharedTableOp::Delete,
        };
        let (table, key) = table_key(dice);
        ops.push((table, key, op));
    }
    ops
}

fn table_key(dice: &mut Dice<'_>) -> (SharedTableId, Vec<u8>) {
    let key = vec![b'k', dice.roll(TABLE_KEYS.into()) as u8];
    (SharedTableId(dice.roll(TABLES.into()) as u16), key)
}

fn change(now: i64, dice: &mut Dice<'_>) -> AccountOperation {
    match dice.roll(23) {
        0..=1 => AccountOperation::Account(AccountAdminOperation::Create {
            mailboxes: (0..dice.roll(4)).map(|_| dice.new_mailbox()).collect(),
            quota: dice.quota(),
        }),
        2 if dice.roll(6) == 0 => AccountOperation::Account(AccountAdminOperation::Delete),
        2 => AccountOperation::Account(AccountAdminOperation::SetQuota(dice.quota())),
        3 if dice.roll(2) == 0 => AccountOperation::CreateMailboxWithUses(dice.new_mailbox()),
        3 => AccountOperation::CreateMailbox(dice.new_mailbox()),
        4 => AccountOperation::DeleteMailbox(dice.name()),
        5 if dice.roll(2) == 0 => {
            AccountOperation::RenameMailboxWithUses { from: dice.name(), to: dice.name() }
        }
        5 => AccountOperation::RenameMailbox { from: dice.name(), to: dice.name() },
        6 => AccountOperation::Subscribe { name: dice.name(), subscribed: dice.roll(2) == 0 },
        7..=11 => AccountOperation::Append(AppendBatch {
            mailbox: if dice.roll(2) == 0 {
                MailboxRef::Name(MailboxName::inbox())
            } else {
                dice.mailbox_ref()
            },
            messages: (0..dice.roll(4))
                .map(|_| NewMessage {
                    body: dice.body(),
                    prefix: Vec::new(),
                    internal_date: Timestamp(now - dice.roll(200) as i64),
                    flags: dice.flags(),
                })
                .collect(),
        }),
        12..=14 => AccountOperation::StoreFlags {
            mailbox: dice.mailbox(),
            uids: dice.uids(),
            unchanged_since: (dice.roll(3) == 0).then(|| ModSeq(dice.roll(30))),
            update: dice.one(&[FlagUpdate::Replace, FlagUpdate::Add, FlagUpdate::Remove]),
            flags: dice.flags(),
        },
        15 if dice.roll(2) == 0 => AccountOperation::CopyWithAnyTrashRoom {
            mailbox: dice.mailbox(),
            uids: dice.uids(),
            to: dice.mailbox_ref(),
        },
        15..=17 => AccountOperation::Copy {
            mailbox: dice.mailbox(),
            uids: dice.uids(),
            to: dice.mailbox_ref(),
            remove_originals: dice.roll(2) == 0,
        },
        18 => AccountOperation::Expunge {
            mailbox: dice.mailbox(),
            uids: (dice.roll(2) == 0).then(|| dice.uids()),
        },
        19 => AccountOperation::Remove { mailbox: dice.mailbox(), uids: dice.uids() },
        20..=21 => AccountOperation::CloseMaildrop {
            holder: dice.holder(),
            mailbox: dice.mailbox(),
            uids: dice.uids(),
        },
        _ => AccountOperation::Annotate {
            // The server is among them.
            mailbox: MailboxId(dice.roll(5)),
            annotations: (0..dice.roll(4)).map(|_| dice.annotation()).collect(),
        },
    }
}
