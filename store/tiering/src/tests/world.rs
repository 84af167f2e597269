//! Two shards with real messages, their bucket, and the events that no leader causes.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
    sync::Arc,
    time::Duration,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_cold::{TierError, open_part};
use mailrook_kv::{
    KeySpace, KvStore, KvWriteBatch, MemorySnapshot, MemoryStore, ReadView, StateMachine,
    WriteOverlay,
};
use mailrook_mailbox::{
    AccountAdminOperation, AccountCommand, AccountMoveCommand, AccountMoveReply, AccountMoveStep,
    AccountOperation, AppendBatch, BodySource, ColdCommand, ColdPart, MailboxRef, MoveFencingToken,
    NewMessage, PackId, QuotaLimit, ShardAnswer, ShardCommand, ShardQuery, ShardReply,
    ShardStateMachine, SplitChunk, body_chunk_keys, check_invariants,
    cold::{PackState, StoredPart, packs, restored_record, visit_parts},
    execute_query, load_body_range,
};
use mailrook_store_api::{PreparedMessage, decode_body_range};
use mailrook_types::{
    AccountId, BlobHash, Flags, MailboxId, OperationId, StoreClientId, Timestamp, Uid, UidSet,
    millis,
};
use rand::{Rng, RngExt, SeedableRng, rngs::StdRng};

use crate::{ShardTiering, TierPolicy};

pub(super) const DAY_MS: i64 = 86_400_000;
pub(super) const ACCOUNTS: usize = 3;
pub(super) const BINARY: &str = "application/pdf";

const TEXT_TYPES: [&str; 3] = ["text/plain", "text/rtf", "application/octet-stream; name=a.eml"];
const INBOX: MailboxId = MailboxId(1);

#[derive(Clone)]
pub(super) struct Mail {
    pub account: usize,
    uid: u32,
    raw: Arc<Vec<u8>>,
    pub hash: BlobHash,
    /// Digests of the parts that it uses as text.
    pub text: Vec<[u8; 32]>,
    /// False if it came to a shard that still had its body, which rewrites no local part.
    is_pinning: bool,
}

/// Everything that a recovery takes back.
#[derive(Clone, Default)]
pub(super) struct History {
    pub shards: [MemorySnapshot; 2],
    pub backed_up_ms: [Option<i64>; 2],
    pub mail: Vec<Mail>,
    pub homes: [usize; ACCOUNTS],
    last_uids: [u32; ACCOUNTS],
}

pub(super) struct World {
    pub rng: StdRng,
    pub now: i64,
    pub policy: TierPolicy,
    pub has_faults: bool,
    pub is_bucket_down: bool,
    pub spare_bytes: u64,
    pub history: History,
    /// Number of recoveries and restores, each of which ends all leaders.
    pub epoch: u32,
    checkpoint: Option<History>,
    /// History that must stay readable until it is merged.
    pub abandoned: Option<History>,
    /// The leader of each shard, and a rival that believes to be it.
    pub leaders: [[ShardTiering; 2]; 2],
    /// Commands that have failed, and will still take effect.
    pub late: Vec<(usize, ColdCommand)>,
    pub files: BTreeMap<PackId, Vec<u8>>,
    /// Packs that may be unreadable through no fault of a leader, with their right content if known.
    pub harmed: BTreeMap<PackId, Option<Vec<u8>>>,
    /// Number of times that each kind of event has happened.
    pub events: BTreeMap<&'static str, u32>,
    backup_parts: BTreeMap<[u8; 32], Vec<u8>>,
    backup_bodies: BTreeMap<BlobHash, PreparedMessage>,
    last_number: u64,
    last_file: u64,
}

impl World {
    pub fn new(seed: u64) -> World {
        let days = |count: u64| Duration::from_secs(count * 86_400);
        let (after, delete_after) = (days(2), days(1));
        let mut world = World {
            rng: StdRng::seed_from_u64(seed),
            now: 1_700_000_000_000,
            policy: TierPolicy { after, delete_after, is_recalling: false, pack_bytes: 20_000 },
            has_faults: false,
            is_bucket_down: false,
            spare_bytes: u64::MAX,
            history: History { homes: [0, 1, 0], ..History::default() },
            epoch: 0,
            checkpoint: None,
            abandoned: None,
            leaders: Default::default(),
            late: Vec::new(),
            files: BTreeMap::new(),
            harmed: BTreeMap::new(),
            events: BTreeMap::new(),
            backup_parts: BTreeMap::new(),
            backup_bodies: BTreeMap::new(),
            last_number: 0,
            last_file: 4,
        };
        for account in 0..ACCOUNTS {
            let (mailboxes, quota) = (Vec::new(), QuotaLimit::default());
            let create = AccountAdminOperation::Create { mailboxes, quota };
            world.change(account, AccountOperation::Account(create));
        }
        world
    }

    pub fn note(&mut self, event: &'static str) {
        *self.events.entry(event).or_default() += 1;
    }

    /// Decides whether a fault happens, given its chance in 1,000.
    pub fn fault(&mut self, event: &'static str, chance: u32) -> bool {
        let happens = self.has_faults && self.rng.random_ratio(chance, 1_000);
        if happens {
            self.note(event);
        }
        happens
    }

    /// Does one thing that may also happen in the middle of a round.
    pub fn random_event(&mut self) {
        match self.rng.random_range(0..100) {
            0..30 => self.deliver_random(),
            30..52 => self.expunge(),
            52..68 => self.back_up(),
            68..72 => self.move_account(),
            72..77 => self.harm_pack(),
            77..79 => self.return_pack(),
            79..82 => self.repair(),
            82..85 => self.checkpoint = Some(self.history.clone()),
            85..87 => self.recover(),
            87..89 => self.abandoned = None,
            89 => self.restore(),
            _ => self.apply_late(),
        }
    }

    /// Lets time pass, and frees the bodies that have expired.
    pub fn advance(&mut self, duration_ms: i64) {
        self.now += duration_ms;
        for shard in [0, 1, 0, 1] {
            self.apply(shard, &ShardCommand::Tick);
        }
    }

    pub fn back_up(&mut self) {
        self.history.backed_up_ms = [Some(self.now); 2];
    }

    pub fn apply_late(&mut self) {
        if let Some((shard, command)) = self.late.pop() {
            self.apply_cold(shard, command);
        }
    }

    pub fn apply_cold(&mut self, shard: usize, command: ColdCommand) {
        self.note(match &command {
            ColdCommand::Begin(_) => "begin",
            ColdCommand::Commit { parts, .. } if parts[0].from.is_some() => "rewrite",
            ColdCommand::Commit { .. } => "commit",
            ColdCommand::Retire(_) => "retire",
            ColdCommand::Forget(_) => "forget",
            ColdCommand::SetLost { is_lost: true, .. } => "lost",
            ColdCommand::SetLost { .. } => "found",
            ColdCommand::Recall(parts) => {
                let len: usize = parts.iter().map(|part| part.0.len()).sum();
                assert!(len <= ColdCommand::RECALLED_BYTES_MAX);
                "recall"
            }
        });
        let is_commit = matches!(command, ColdCommand::Commit { .. });
        self.apply(shard, &ShardCommand::Cold(command));
        if is_commit {
            self.check_cold_parts(&self.history, shard);
        }
    }

    pub fn new_file(&mut self) -> u64 {
        self.last_file += 1;
        self.last_file
    }

    /// Delivers a new message. Each attachment has a type, the number of its content, and a length.
    pub fn deliver(&mut self, account: usize, attachments: &[(&str, u64, usize)]) {
        let mut raw = format!("Subject: {}\r\n", self.next_number()).into_bytes();
        raw.extend(b"Content-Type: multipart/mixed; boundary=b\r\n\r\n--b\r\n\r\nHello\r\n");
        for &(media_type, file, len) in attachments {
            let mut content = vec![0; len];
            StdRng::seed_from_u64(file).fill_bytes(&mut content);
            raw.extend(format!("--b\r\nContent-Type: {media_type}\r\n").bytes());
            raw.extend(b"Content-Transfer-Encoding: base64\r\n\r\n");
            for line in STANDARD.encode(content).as_bytes().chunks(76) {
                raw.extend([line, b"\r\n"].concat());
            }
        }
        raw.extend(b"--b--\r\n");
        let prepared = PreparedMessage::new(&raw).unwrap();
        let mut digests = Vec::new();
        for chunk in prepared.chunks() {
            for part in SplitChunk::decode(&chunk.bytes).unwrap().parts {
                let digest = *blake3::hash(part).as_bytes();
                self.backup_parts.insert(digest, part.to_vec());
                digests.push(digest);
            }
        }
        // A text attachment is small, and so is one part.
        let kinds = attachments.iter().zip(digests);
        let text = kinds.filter(|(of, _)| of.0 != BINARY).map(|(_, digest)| digest).collect();
        let hash = prepared.hash();
        self.backup_bodies.insert(hash, prepared);
        self.append(account, MailboxRef::Id(INBOX), &hash);
        self.history.last_uids[account] += 1;
        let (uid, raw) = (self.history.last_uids[account], Arc::new(raw));
        self.history.mail.push(Mail { account, uid, raw, hash, text, is_pinning: true });
    }

    pub fn expunge(&mut self) {
        if !self.history.mail.is_empty() {
            let index = self.rng.random_range(0..self.history.mail.len());
            let mail = self.history.mail.remove(index);
            let uid = Uid::new(mail.uid).unwrap();
            let uids = UidSet::from_range(uid..=uid);
            self.change(mail.account, AccountOperation::Remove { mailbox: INBOX, uids });
        }
    }

    /// Reads all mail, and sends that which is unreadable again, as a restore does.
    pub fn repair(&mut self) {
        for mail in self.history.mail.clone() {
            if self.read(&self.history, &mail).is_err() {
                self.append(mail.account, MailboxRef::REPAIR_ONLY, &mail.hash);
                assert_eq!(self.read(&self.history, &mail), Ok(()));
                self.note("repair");
            }
        }
    }

    /// Checks the invariants, and tells the leaders of failed reads.
    pub fn check(&mut self) {
        for history in [&self.history].into_iter().chain(&self.abandoned) {
            for shard in 0..2 {
                assert_eq!(check_invariants(&history.shards[shard]).unwrap(), [""; 0]);
                self.check_cold_parts(history, shard);
            }
        }
        for mail in &self.history.mail {
            let _temporary = self.read(&self.history, mail);
        }
        for shard in 0..2 {
            for part in parts(&self.history.shards[shard]).iter().filter_map(StoredPart::cold) {
                if self.open(&part).is_err() {
                    self.leaders[shard][0].suspect(part.location.pack);
                }
            }
        }
    }

    pub fn packs(&self, shard: usize) -> BTreeMap<PackId, PackState> {
        packs(&self.history.shards[shard]).unwrap().into_iter().collect()
    }

    pub fn open(&self, part: &ColdPart) -> Result<Vec<u8>, TierError> {
        let pack = part.location.pack;
        open_part(part, 0, self.files.get(&pack).ok_or(TierError::Missing(pack))?)
    }

    /// Changes a shard's state without a command.
    pub fn write(&mut self, shard: usize, batch: KvWriteBatch) {
        let store = MemoryStore::from(std::mem::take(&mut self.history.shards[shard]));
        store.write(batch).unwrap();
        self.history.shards[shard] = store.snapshot();
    }

    fn apply(&mut self, shard: usize, command: &ShardCommand) -> ShardReply {
        self.now += 1;
        let mut view = WriteOverlay::new(&self.history.shards[shard] as &dyn ReadView);
        let applied = ShardStateMachine.apply(&mut view, self.now, &command.encode()).unwrap();
        let batch = view.into_batch();
        self.write(shard, batch);
        ShardReply::decode(&applied.reply).unwrap()
    }

    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    fn change(&mut self, account: usize, operation: AccountOperation) {
        let (client, sequence) = (StoreClientId(self.next_number()), 1);
        let op = OperationId { client, sequence, number: 1, lowest_unanswered: 1 };
        let is_repair = matches!(&operation, AccountOperation::Append(batch)
            if batch.mailbox == MailboxRef::REPAIR_ONLY);
        let command = AccountCommand { account: account_id(account), op, operation };
        let reply = self.apply(self.history.homes[account], &ShardCommand::Account(command));
        assert!(is_repair || matches!(reply, ShardReply::Account(Ok(_))), "{reply:?}");
    }

    fn append(&mut self, account: usize, mailbox: MailboxRef, hash: &BlobHash) {
        let body = self.backup_bodies[hash].to_new_body(self.source(hash));
        let (prefix, internal_date, flags) = (Vec::new(), Timestamp(self.now), Flags::default());
        let messages = vec![NewMessage { body, prefix, internal_date, flags }];
        self.change(account, AccountOperation::Append(AppendBatch { mailbox, messages }));
    }

    fn source(&self, hash: &BlobHash) -> BodySource {
        BodySource::Inline(self.backup_bodies[hash].chunks().to_vec())
    }

    fn deliver_random(&mut self) {
        let mut attachments = Vec::new();
        for _ in 0..self.rng.random_range(1..4) {
            let file = match self.rng.random_ratio(1, 3) {
                true => self.last_file - self.rng.random_range(0..5_u64),
                false => self.new_file(),
            };
            let media_type = TEXT_TYPES.get(self.rng.random_range(0..15_usize)).unwrap_or(&BINARY);
            attachments.push((*media_type, file, 3_200 + (file as usize % 4) * 500));
        }
        let account = self.rng.random_range(0..ACCOUNTS);
        self.deliver(account, &attachments);
    }

    /// Panics unless the message reads back exactly, or the tier fails.
    fn read(&self, history: &History, mail: &Mail) -> Result<(), TierError> {
        let (view, range) =
            (&history.shards[history.homes[mail.account]], 0..mail.raw.len() as u32);
        let mut chunks = load_body_range(view, &mail.hash, &range).unwrap().unwrap();
        for chunk in &mut chunks {
            for (at, part) in std::mem::take(&mut chunk.cold) {
                chunk.parts.as_mut().unwrap()[at] = self.open(&part)?;
            }
        }
        assert!(decode_body_range(chunks, range).unwrap() == *mail.raw, "wrong bytes");
        Ok(())
    }

    fn check_cold_parts(&self, history: &History, shard: usize) {
        let here = history.mail.iter().filter(|mail| history.homes[mail.account] == shard);
        let text: BTreeSet<_> =
            here.filter(|mail| mail.is_pinning).flat_map(|mail| &mail.text).collect();
        for part in parts(&history.shards[shard]) {
            let Some(cold) = part.cold() else { continue };
            assert!(!text.contains(&part.digest), "text is cold");
            assert!(part.written_ms <= history.backed_up_ms[shard], "no backup has a cold part");
            assert!(part.written_ms <= Some(self.now - millis(self.policy.after)), "too young");
            let is_harmed = self.harmed.contains_key(&cold.location.pack);
            assert!(is_harmed || self.open(&cold).is_ok(), "a leader has lost a part");
        }
    }

    /// Moves the last account with the steps of a real move, unless its mail is unreadable.
    fn move_account(&mut self) {
        let (index, from) = (ACCOUNTS - 1, self.history.homes[ACCOUNTS - 1]);
        let (account, to) = (account_id(index), 1 - from);
        let mut own = self.history.mail.iter().filter(|mail| mail.account == index);
        if own.any(|mail| self.read(&self.history, mail).is_err()) {
            return;
        }
        for mail in self.history.mail.iter_mut().filter(|mail| mail.account == index) {
            mail.is_pinning =
                body_chunk_keys(&self.history.shards[to], &mail.hash).unwrap().is_empty();
        }
        let by = MoveFencingToken { move_id: self.next_number(), takeover: 0 };
        self.move_step(to, by, &AccountMoveStep::Begin);
        self.move_step(from, by, &AccountMoveStep::StartCopyRound { round: 1, noted_from: 1 });
        let fenced = self.move_step(from, by, &AccountMoveStep::Fence);
        let AccountMoveReply::Fenced { record } = fenced else { panic!("{fenced:?}") };
        for round in [None, Some(1)] {
            let mut pages = vec![None];
            while let Some(after) = pages.pop() {
                let query = ShardQuery::MovedKeyValues { account, by, round, after };
                let answer = execute_query(&self.history.shards[from], self.now, &query).unwrap();
                let ShardAnswer::MovedKeyValues { mut pairs, next } = answer else { panic!() };
                for message in pairs.iter_mut().filter_map(|pair| pair.message.as_mut()) {
                    message.source = Some(self.source(&message.hash));
                }
                for some in pairs.chunks(100) {
                    self.move_step(to, by, &AccountMoveStep::Install(some.to_vec()));
                }
                pages.extend(next.map(Some));
            }
        }
        self.move_step(to, by, &AccountMoveStep::Complete { record });
        self.move_step(to, by, &AccountMoveStep::Open);
        self.move_step(from, by, &AccountMoveStep::Drop);
        self.history.homes[index] = to;
        self.note("move");
    }

    fn move_step(
        &mut self,
        shard: usize,
        token: MoveFencingToken,
        step: &AccountMoveStep,
    ) -> AccountMoveReply {
        let (account, mut cursor) = (account_id(ACCOUNTS - 1), Vec::new());
        loop {
            let command = AccountMoveCommand { account, token, step: step.clone(), cursor };
            match self.apply(shard, &ShardCommand::MoveAccount(command)) {
                ShardReply::Move(Ok(AccountMoveReply::More { cursor: next })) => cursor = next,
                ShardReply::Move(Ok(reply)) => return reply,
                other => panic!("{other:?}"),
            }
        }
    }

    fn harm_pack(&mut self) {
        let index = self.rng.random_range(0..self.files.len().max(1));
        let Some(&pack) = self.files.keys().nth(index) else { return };
        let mut content = self.files.remove(&pack).unwrap();
        self.harmed.entry(pack).or_insert_with(|| Some(content.clone()));
        let at = self.rng.random_range(0..content.len());
        match self.rng.random_range(0..3) {
            0 => return,
            1 => content.truncate(at + 1),
            _ => content[at] ^= 1,
        }
        self.files.insert(pack, content);
    }

    /// Undoes the harm to the packs that are known to be lost.
    fn return_pack(&mut self) {
        for (pack, state) in self.packs(0).into_iter().chain(self.packs(1)) {
            if let PackState::Stored { is_lost: true, .. } = state
                && let Some(Some(content)) = self.harmed.get(&pack)
            {
                self.files.insert(pack, content.clone());
            }
        }
    }

    /// Continues from an older state, which may need packs that have since been deleted.
    fn recover(&mut self) {
        let Some(older) = self.checkpoint.take() else { return };
        self.abandoned = Some(std::mem::replace(&mut self.history, older));
        for (pack, state) in self.packs(0).into_iter().chain(self.packs(1)) {
            if matches!(state, PackState::Stored { .. }) && !self.files.contains_key(&pack) {
                self.harmed.entry(pack).or_default();
            }
        }
        self.start_epoch("recovery");
    }

    fn restore(&mut self) {
        for shard in 0..2 {
            let old = std::mem::take(&mut self.history.shards[shard]);
            let mut batch = KvWriteBatch::default();
            for (space, key, value) in old.pairs() {
                if let Some(value) = restored_record(space, key, value).unwrap() {
                    batch.put(space, key.to_vec(), value);
                }
            }
            for part in parts(&old) {
                batch.put(KeySpace::Body, part.key(), self.backup_parts[&part.digest].clone());
            }
            self.write(shard, batch);
        }
        (self.checkpoint, self.abandoned, self.history.backed_up_ms) = (None, None, [None; 2]);
        self.start_epoch("restore");
    }

    fn start_epoch(&mut self, event: &'static str) {
        self.epoch += 1;
        self.late.clear();
        self.leaders = Default::default();
        self.note(event);
    }
}

pub(super) fn account_id(index: usize) -> AccountId {
    AccountId(index as u64 + 1)
}

pub(super) fn parts(view: &dyn ReadView) -> Vec<StoredPart> {
    let mut parts = Vec::new();
    let mut add = |part| {
        parts.push(part);
        ControlFlow::Continue(())
    };
    visit_parts(view, &[], &mut add).unwrap();
    parts
}
