//! Kept mail and legal holds through moves, failovers, backups, recoveries and jumps of the clock.
//!
//! The reference keeps everything under a legal hold, and ends mail only on request, so a shard that
//! agrees with it loses nothing. It must agree however far its purges lag.

mod actions;
mod compare;
mod reference;

use std::collections::BTreeMap;

use mailrook_kv::{
    KeySpace, KvStore, KvWriteBatch, MemorySnapshot, ReadView, StateMachine, WriteOverlay,
};
use mailrook_mailbox::{
    AccountAdminOperation, AccountCommand, AccountOperation, AccountOperationReply, AccountReplay,
    AppendBatch, CommandRefusal, MailboxRef, NewMailbox, QuotaLimit, Retention, ShardAnswer,
    ShardCommand, ShardQuery, ShardReply, ShardStateMachine, account_keys, begin_partial_replay,
    check_invariants, finish_purges, is_cleanup_key, mailboxes_awaiting_purge,
};
use mailrook_types::{
    AccountId, Flags, MailboxId, ModSeq, OperationId, SpecialUse, StoreClientId, Timestamp, Uid,
    UidSet,
};

use self::{
    actions::{message, name, retention},
    compare::{AccountView, all_uids},
    reference::{Account, Reached},
};
use crate::{cases, generate::Dice, moving::Cluster, replay, step_ms, store_of};

const DAY_MS: i64 = 86_400_000;
const STEPS: usize = 150;
/// Seeds per case of the other model tests.
const SEEDS_PER_CASE: u32 = 2;
/// Seeds that reach all of [`SITUATIONS`].
const SEEDS_MIN: u32 = 10;

/// Account on each shard whose purges hold up those of [`USERS`], because its ID is lower.
const BALLAST: AccountId = AccountId(1);
const USERS: [AccountId; 2] = [AccountId(2), AccountId(3)];
const INBOX: MailboxId = MailboxId(1);

/// Ways in which mail must have come to be kept, and other situations that must have occurred.
const SITUATIONS: [&str; 33] = [
    "EXPUNGE",
    "POP3",
    "MOVE",
    "COPY and expunge",
    "REPLACE",
    "JMAP",
    "adoption",
    "folder deletion",
    "folder in Trash",
    "shared folder",
    "mail from another history",
    "kept",
    "nothing kept",
    "draft",
    "removal",
    "legal hold",
    "draft under a legal hold",
    "removal under a legal hold",
    "sweep under a legal hold",
    "sweep",
    "restore",
    "over quota",
    "stale version",
    "reserved mailbox named",
    "retry",
    "rewind",
    "recovery",
    "move",
    "operation before the purge",
    "retention changed before the purge",
    "move before the purge",
    "backup before the purge",
    "account removal before the purge",
];

/// Two shards, and the reference of their accounts.
struct Site {
    cluster: Cluster,
    accounts: BTreeMap<AccountId, Account>,
    /// Account that the current step acts on.
    account: AccountId,
    last_target: MailboxId,
    last_operation: Option<(ShardCommand, ShardReply)>,
    operations: u64,
    /// Log time of each step.
    times: Vec<i64>,
    /// State of each shard at its last backup, and the length of its log then.
    backups: [(MemorySnapshot, usize); 2],
    reached: Reached,
}

impl Site {
    fn new(dice: &mut Dice<'_>) -> Site {
        let mut cluster = Cluster::new();
        cluster.check_interval = 16;
        let mut site = Site {
            times: vec![cluster.now],
            cluster,
            accounts: BTreeMap::new(),
            account: BALLAST,
            last_target: INBOX,
            last_operation: None,
            operations: 0,
            backups: Default::default(),
            reached: Reached::new(),
        };
        for shard in 0..2 {
            site.ballast(shard, create(Retention::default()));
            let messages = vec![message(0, Flags::default(), Timestamp(0))];
            let batch = AppendBatch { mailbox: MailboxRef::Id(INBOX), messages };
            site.ballast(shard, AccountOperation::Append(batch));
        }
        for account in USERS {
            let retention = if dice.roll(4) == 0 { Retention::default() } else { retention(dice) };
            let mut reference = Account::default();
            reference.is_used = retention != Retention::default();
            (reference.retention, reference.version) = (retention, reference.is_used.into());
            site.accounts.insert(account, reference);
            site.account = account;
            site.operate("other", create(retention)).unwrap();
        }
        site
    }

    fn step(&mut self, dice: &mut Dice<'_>) {
        self.cluster.now += step_ms(dice.roll(256) as u8);
        self.times.push(self.cluster.now);
        self.select(USERS[usize::from(dice.roll(5) == 0)]);
        let (account, shard) = (self.account.0, self.cluster.home(self.account));
        match dice.roll(64) {
            0..=15 if !self.is_purging() => self.delay_purges(shard),
            16 => drop(self.cluster.client(&ShardCommand::Tick)),
            17 | 18 => self.cluster.begin(account),
            19 => self.cluster.give_up(account),
            20 | 21 => self.back_up(shard),
            22 => {
                self.on_all_shards(&ShardCommand::SkipNumbers);
                self.note_kept("recovery");
            }
            23 => self.jump_and_rewind(),
            _ => {}
        }
        self.last_operation = None;
        self.act(dice);
        let since = ModSeq(dice.roll(256));
        if dice.roll(8) == 0 {
            self.read(|view| view.assert_hidden(self.reference(), since));
        }
        let (is_lagging, has_kept) = (self.is_lagging(), !self.reference().kept.is_empty());
        for _ in 0..dice.roll(4) {
            self.cluster.step(account);
        }
        if self.cluster.home(self.account) != shard {
            self.reached.extend(has_kept.then_some("move"));
            self.reached.extend(is_lagging.then_some("move before the purge"));
        }
        // The reply was lost in a failover.
        if let Some((command, reply)) = self.last_operation.take().filter(|_| dice.roll(6) == 0) {
            assert_eq!(self.cluster.client(&command), reply);
            self.note_kept("retry");
        }
    }

    /// Makes an account the current one, and continues its move until it is served.
    fn select(&mut self, account: AccountId) {
        self.account = account;
        let quota = ShardQuery::Quota { account };
        while self.read(|view| view.ask(&quota)) == ShardAnswer::AccountNotHere {
            self.cluster.step(account.0);
        }
    }

    fn reference(&self) -> &Account {
        &self.accounts[&self.account]
    }

    fn reference_mut(&mut self) -> &mut Account {
        self.accounts.get_mut(&self.account).unwrap()
    }

    fn snapshot(&self) -> MemorySnapshot {
        self.cluster.shards[self.cluster.home(self.account)].snapshot()
    }

    fn read<T>(&self, read: impl FnOnce(&AccountView<'_>) -> T) -> T {
        read(&AccountView { view: &self.snapshot(), account: self.account })
    }

    fn is_purging(&self) -> bool {
        mailboxes_awaiting_purge(&self.snapshot()).unwrap() > 0
    }

    /// True if some of the account's kept mail still awaits its purge.
    fn is_lagging(&self) -> bool {
        self.is_purging() && self.read(|view| view.kept()).len() < self.reference().kept.len()
    }

    fn note_lag(&mut self, situation: &'static str) {
        if !self.reached.contains(situation) && self.is_lagging() {
            self.reached.insert(situation);
        }
    }

    fn note_kept(&mut self, situation: &'static str) {
        if !self.reference().kept.is_empty() {
            self.reached.insert(situation);
        }
    }

    fn command(&mut self, account: AccountId, operation: AccountOperation) -> ShardCommand {
        self.operations += 1;
        let number = self.operations;
        let op = OperationId {
            client: StoreClientId(1),
            sequence: 1,
            number,
            lowest_unanswered: number,
        };
        ShardCommand::Account(AccountCommand { account, op, operation })
    }

    fn send(&mut self, operation: AccountOperation) -> Outcome {
        let command = self.command(self.account, operation);
        let reply = self.cluster.client(&command);
        self.last_operation = Some((command, reply.clone()));
        match reply {
            ShardReply::Account(outcome) => outcome,
            other => panic!("not an account's reply: {other:?}"),
        }
    }

    /// Sends an operation, and compares the result with the reference. `way` names how it removes mail.
    fn operate(&mut self, way: &'static str, operation: AccountOperation) -> Outcome {
        let outcome = self.send(operation.clone());
        if let (AccountOperation::RenameMailbox { from, to }, Ok(_)) = (&operation, &outcome) {
            self.reference_mut().rename(from, to);
        }
        self.note_lag("operation before the purge");
        self.check(way);
        outcome
    }

    fn check(&mut self, way: &'static str) {
        let (after, step) = (self.read(|view| view.folders()), self.times.len() - 1);
        let reference = self.accounts.get_mut(&self.account).unwrap();
        reference.observe(after, (step, way), &mut self.reached);
        for kept in self.read(|view| view.compare(self.reference(), !self.is_purging())) {
            let since_expunge = &self.times[self.reference().kept[&kept.message].step..];
            assert!(since_expunge.contains(&kept.deleted.0), "its age is wrong: {kept:?}");
        }
    }

    fn on_all_shards(&mut self, command: &ShardCommand) {
        (0..2).for_each(|shard| drop(self.cluster.apply(shard, command)));
    }

    fn ballast(&mut self, shard: usize, operation: AccountOperation) {
        let command = self.command(BALLAST, operation);
        assert!(matches!(self.cluster.apply(shard, &command), ShardReply::Account(Ok(_))));
    }

    /// Expunges 511 copies, which take eight commands to purge.
    fn delay_purges(&mut self, shard: usize) {
        for _ in 0..9 {
            let (uids, to) = (all_uids(), MailboxRef::Id(INBOX));
            let copy = AccountOperation::Copy { mailbox: INBOX, uids, to, remove_originals: false };
            self.ballast(shard, copy);
        }
        let uids = UidSet::from_range(Uid::MIN.next().unwrap()..=Uid::MAX);
        self.ballast(shard, AccountOperation::Remove { mailbox: INBOX, uids });
    }

    /// A leader's clock runs a month ahead for one command.
    fn jump_and_rewind(&mut self) {
        let (now, from) = (self.cluster.now, self.cluster.now + 30 * DAY_MS);
        self.times.extend([from, now]);
        self.cluster.now = from;
        self.on_all_shards(&ShardCommand::Tick);
        self.cluster.now = now;
        self.on_all_shards(&ShardCommand::RewindTime { from: Timestamp(from) });
        self.note_kept("rewind");
    }

    /// Restores from the shard's last backup, and takes a new one.
    fn back_up(&mut self, shard: usize) {
        self.check("other");
        self.note_lag("backup before the purge");
        let new = (self.snapshot(), self.cluster.logs[shard].len());
        let (backup, position) = std::mem::replace(&mut self.backups[shard], new);
        let log = &self.cluster.logs[shard][position..];

        // A whole shard, as after a failover to a replica that catches up.
        let whole = store_of(&backup);
        replay(&whole, log, &[6, 2]);
        assert!(whole.snapshot() == self.snapshot(), "the replicas differ");

        // One account, without the purges that others' commands and ticks have done.
        let (base, mut hidden) = (store_of(&backup), KvWriteBatch::default());
        for (space, key, _) in backup.pairs() {
            if space == KeySpace::Index && is_cleanup_key(key) {
                hidden.delete(space, key.to_vec());
            }
        }
        base.write(hidden).unwrap();
        let base = base.snapshot();
        let mut view = WriteOverlay::new(&base as &dyn ReadView);
        begin_partial_replay(&mut view).unwrap();
        let commands: Vec<_> =
            log.iter().map(|entry| ShardCommand::decode(&entry.bytes).unwrap()).collect();
        let mut selector = AccountReplay::new(self.account);
        for command in &commands {
            selector.note(command);
        }
        for (entry, command) in log.iter().zip(&commands) {
            if let Some(selected) = selector.select(command, &entry.bytes) {
                ShardStateMachine.apply(&mut view, entry.time_ms, &selected).unwrap();
            }
        }
        finish_purges(&mut view, self.cluster.now, self.account).unwrap();
        let restored = AccountView { view: &view, account: self.account };
        assert_eq!(restored.folders(), self.reference().folders);
        restored.compare(self.reference(), true);
    }

    /// Removes all accounts, and checks that only their tombstones remain.
    fn remove_accounts(&mut self) {
        let delete = AccountOperation::Account(AccountAdminOperation::Delete);
        for account in USERS {
            while self.cluster.is_moving(account) {
                self.cluster.step(account.0);
            }
            self.select(account);
            let shard = self.cluster.home(account);
            self.back_up(shard);
            self.delay_purges(shard);
            let folders = self.reference().folders.iter();
            let mailbox = *folders.max_by_key(|(_, folder)| folder.messages.len()).unwrap().0;
            self.operate("other", AccountOperation::Remove { mailbox, uids: all_uids() }).unwrap();
            self.note_lag("account removal before the purge");
            self.send(delete.clone()).unwrap();
            assert_eq!(check_invariants(&self.snapshot()).unwrap(), Vec::<String>::new());
        }
        (0..2).for_each(|shard| self.ballast(shard, delete.clone()));
        for _ in 0..8 {
            self.cluster.now += 20 * DAY_MS;
            self.on_all_shards(&ShardCommand::Tick);
        }
        for snapshot in self.cluster.shards.iter().map(KvStore::snapshot) {
            assert_eq!(check_invariants(&snapshot).unwrap(), Vec::<String>::new());
            assert!(snapshot.pairs().all(|(space, ..)| space == KeySpace::Index));
            for prefix in USERS.map(account_keys) {
                let left: Vec<_> =
                    snapshot.pairs().filter(|it| it.1.starts_with(&prefix)).collect();
                assert!(left.len() <= 1, "{left:02x?}");
            }
        }
    }
}

type Outcome = Result<AccountOperationReply, CommandRefusal>;

fn create(retention: Retention) -> AccountOperation {
    let uses = [Some(SpecialUse::Drafts), Some(SpecialUse::Trash), None];
    let mailboxes = ["Drafts", "Trash", "Work/Old"].into_iter().zip(uses);
    let mailboxes = mailboxes.map(|(text, special_use)| NewMailbox {
        name: name(text),
        special_use,
        subscribed: false,
    });
    let quota = QuotaLimit::default();
    AccountOperation::Account(AccountAdminOperation::create(mailboxes.collect(), quota, retention))
}

fn run(seed: u32) -> Reached {
    let mut bytes = vec![0; STEPS * 64];
    blake3::Hasher::new().update(&seed.to_le_bytes()).finalize_xof().fill(&mut bytes);
    let mut dice = Dice(&bytes);
    let mut site = Site::new(&mut dice);
    (0..STEPS).for_each(|_| site.step(&mut dice));
    site.remove_accounts();
    site.reached
}

#[test]
fn kept_mail_matches_the_reference_however_purges_lag() {
    let (seeds, mut reached) = (cases() * SEEDS_PER_CASE, Reached::new());
    let mut failed = Vec::new();
    for seed in 0..seeds {
        match std::panic::catch_unwind(|| run(seed)) {
            Ok(situations) => reached.extend(situations),
            Err(_) => failed.push(seed),
        }
    }
    assert!(failed.is_empty(), "failed seeds: {failed:?}");
    let missing: Vec<_> = SITUATIONS.iter().filter(|it| !reached.contains(*it)).collect();
    assert!(seeds < SEEDS_MIN || missing.is_empty(), "never reached: {missing:?}");
}
