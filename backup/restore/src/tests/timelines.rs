//! Generated histories of deliveries, moves, quorum recoveries and backups, in a real repository.
//! Every account must restore to its state after every log entry.

use std::{env, fs, mem};

use mailrook_backup::{BackupCatalog, Retention, VerifyDepth, first_term, timeline_of};
use mailrook_store_api::shard::{AccountMoveReply, shard_command, shard_query};

use super::*;
use crate::offline_commands::read_shard;

/// A cluster, its repository, and the expected result of each restore.
struct Scenario {
    cluster: TestCluster,
    accounts: Vec<AccountRecord>,
    dir: tempfile::TempDir,
    target: BackupTarget,
    identity: Identity,
    writer: BackupWriter,
    random: blake3::OutputReader,
    /// Number of archived entries of each group.
    archived: BTreeMap<ShardId, usize>,
    /// Number of entries that every replica has, and that a recovery therefore keeps.
    replicated: BTreeMap<ShardId, usize>,
    moves: u64,
    /// Subjects in each account, by time.
    expected: BTreeMap<i64, Vec<Vec<String>>>,
}

impl Scenario {
    fn new(seed: u64) -> Scenario {
        let mut cluster = TestCluster::new();
        let accounts = vec![cluster.add("a@example.test"), cluster.add("b@example.test")];
        let (dir, identity) = (tempfile::tempdir().unwrap(), Identity::generate().unwrap());
        let target = BackupTarget::Folder(dir.path().join("backup"));
        let secrets = RepositorySecrets::generate().unwrap();
        let mut scenario = Scenario {
            writer: BackupWriter::create(&target, &[identity.recipient()], &secrets).unwrap(),
            random: blake3::Hasher::new().update(&seed.to_le_bytes()).finalize_xof(),
            cluster,
            accounts,
            dir,
            target,
            identity,
            archived: BTreeMap::new(),
            replicated: BTreeMap::new(),
            moves: 0,
            expected: BTreeMap::new(),
        };
        scenario.snapshot();
        scenario.replicate();
        scenario
    }

    fn below(&mut self, end: usize) -> usize {
        let mut bytes = [0; 2];
        self.random.fill(&mut bytes);
        usize::from(u16::from_le_bytes(bytes)) % end
    }

    /// Records the state of the accounts that `shard` serves. The others are unchanged.
    fn observe(&mut self, shard: ShardId) {
        let last = self.expected.values().next_back().cloned();
        let mut expected = last.unwrap_or_else(|| vec![Vec::new(); self.accounts.len()]);
        let view = self.cluster.groups[&shard].store.snapshot();
        for (record, subjects) in self.accounts.iter().zip(&mut expected) {
            if record.shard == shard
                && let Ok(mailboxes) = AccountState::of_view(&view, record.id).contents()
            {
                let messages = mailboxes.iter().flat_map(|mailbox| &mailbox.messages);
                *subjects = messages.map(|of| of.sender_and_subject().1).collect();
            }
        }
        self.expected.insert(self.cluster.time_ms, expected);
    }

    fn deliver(&mut self, account: usize) {
        let subject = format!("sent at {}", self.cluster.time_ms);
        self.cluster.deliver(&self.accounts[account], &subject);
        self.observe(self.accounts[account].shard);
    }

    fn replicate(&mut self) {
        for (shard, group) in &self.cluster.groups {
            self.replicated.insert(*shard, group.log.len());
        }
    }

    fn archive(&mut self) {
        let mut ends = BTreeMap::new();
        for shard in self.cluster.shards() {
            let per_file = 2 + self.below(20);
            let log = &self.cluster.groups[&shard].log;
            let done = self.archived.insert(shard, log.len()).unwrap_or(0);
            for entries in log[done..].chunks(per_file) {
                let entries: Vec<_> = entries.iter().map(archived_entry).collect();
                let timeline = timeline_of(self.cluster.groups[&shard].term);
                self.writer.archive_on(shard.0, timeline, &entries).unwrap();
            }
            ends.insert(shard.0, log.len() as u64);
        }
        let now = self.cluster.time_ms;
        self.writer.record_all_archived(now, ends).unwrap();
    }

    fn snapshot(&mut self) {
        self.cluster.time_ms += 10;
        self.cluster.back_up();
        self.archive();
        store_snapshot(&self.cluster, &self.writer, self.cluster.time_ms);
        self.observe(ONE);
        self.observe(TWO);
    }

    /// Continues a shard from a replica with `kept` entries, as `recover` does.
    fn recover(&mut self, shard: ShardId, kept: usize) {
        if kept < self.cluster.groups[&shard].log.len() {
            self.archive();
        }
        let group = self.cluster.groups.get_mut(&shard).unwrap();
        let empty = match shard == ShardId::META {
            true => TestGroup::new(MetaStateMachine),
            false => TestGroup::new(ShardStateMachine),
        };
        let old = mem::replace(group, empty);
        group.term = ((old.term >> 32) + 1) << 32;
        for entry in old.log[..kept].iter().filter(|of| !of.command.is_empty()) {
            group.apply(entry.time_ms, entry.command.to_vec());
        }
        group.log = old.log[..kept].to_vec();
        let time_ms = group.log.last().map_or(0, |last| last.time_ms);
        group.log.push(ImportedEntry {
            index: kept as u64 + 1,
            term: group.term,
            time_ms,
            command: Bytes::new(),
        });
        let skip = match shard {
            ShardId::META => MetaCommand::SkipIds { by: 1 }.encode(),
            _ => ShardCommand::SkipNumbers.encode(),
        };
        group.apply(time_ms, skip);
        self.replicated.insert(shard, group.log.len());
        let purged = self.below(self.archived[&shard].min(kept) + 1);
        self.archived.insert(shard, purged);
    }

    /// Loses the first account's unreplicated mail, delivers `unnoticed` messages in the old term, and
    /// starts a timeline in every shard. Returns the end of the abandoned history.
    fn roll_back(&mut self, unnoticed: usize) -> i64 {
        self.archive();
        let end_ms = self.writer.history_end_ms().unwrap();
        let shard = self.accounts[0].shard;
        let group = self.cluster.groups.get_mut(&shard).unwrap();
        let old = mem::replace(group, TestGroup::new(ShardStateMachine));
        group.term = old.term;
        let kept = &old.log[..self.replicated[&shard]];
        for entry in kept {
            group.apply(entry.time_ms, entry.command.to_vec());
        }
        group.log = kept.to_vec();
        self.cluster.time_ms += 60_000;
        for number in 0..unnoticed {
            let subject = format!("unnoticed {number}");
            self.cluster.deliver(&self.accounts[0], &subject);
        }
        for shard in [ONE, TWO] {
            let group = self.cluster.groups.get_mut(&shard).unwrap();
            group.term = first_term(timeline_of(group.term) + 1);
            self.cluster.shard(shard, &ShardCommand::SkipNumbers);
            self.archived.insert(shard, 0);
        }
        self.writer.hold_abandoned(end_ms).unwrap();
        self.snapshot();
        end_ms
    }

    fn token(&self) -> MoveFencingToken {
        MoveFencingToken { move_id: self.moves, takeover: 1 }
    }

    fn move_step(
        &mut self,
        shard: ShardId,
        account: AccountId,
        step: AccountMoveStep,
    ) -> AccountMoveReply {
        let call = shard_command::move_account(AccountMoveCommand {
            account,
            token: self.token(),
            step,
            cursor: Vec::new(),
        });
        let reply = self.cluster.shard(shard, &call.request);
        self.observe(shard);
        if self.below(8) == 0 {
            self.snapshot();
        }
        call.decoder.decode(reply).unwrap().unwrap()
    }

    /// Builds the step that copies an entire account.
    fn install_step(&self, from: ShardId, account: AccountId) -> AccountMoveStep {
        let view = self.cluster.groups[&from].store.snapshot();
        let query =
            ShardQuery::MovedKeyValues { account, by: self.token(), round: None, after: None };
        let Ok(ShardAnswer::MovedKeyValues { mut pairs, next: None }) =
            execute_query(&view, 0, &query)
        else {
            panic!("expected a single page of pairs");
        };
        for message in pairs.iter_mut().filter_map(|pair| pair.message.as_mut()) {
            let chunks = read_shard(&view, 0, shard_query::chunks(message.hash, 0, 1));
            message.source = chunks.unwrap().map(BodySource::Inline);
        }
        AccountMoveStep::Install(pairs)
    }

    /// Moves an account. The directory's clock may differ, which dates the cutover earlier or later.
    fn move_account(&mut self, account: usize) {
        let (id, from) = (self.accounts[account].id, self.accounts[account].shard);
        let to = if from == ONE { TWO } else { ONE };
        self.moves += 1;
        let (move_id, takeover, position) = (self.moves, 1, self.below(3));
        let cut_over_at = |scenario: &mut Scenario, at: usize| {
            if at == position {
                let commit = MetaCommand::CommitMove { id: move_id, takeover, found_open: false };
                let reply = scenario.cluster.meta(commit);
                assert!(matches!(reply, MetaReply::AccountMove(_)), "{reply:?}");
                scenario.observe(to);
            }
        };
        let accounts = vec![id];
        self.cluster.meta(MetaCommand::MoveAccounts { accounts, to });
        self.cluster.meta(MetaCommand::ClaimMove { id: move_id, takeover_before: 0 });
        self.move_step(to, id, AccountMoveStep::Begin);
        let (round, noted_from) = (1, 1);
        self.move_step(from, id, AccountMoveStep::StartCopyRound { round, noted_from });
        cut_over_at(self, 0);
        self.deliver(account);
        let AccountMoveReply::Fenced { record } = self.move_step(from, id, AccountMoveStep::Fence)
        else {
            panic!("the account was not fenced");
        };
        self.move_step(to, id, self.install_step(from, id));
        self.move_step(to, id, AccountMoveStep::Complete { record });
        cut_over_at(self, 1);
        self.accounts[account].shard = to;
        self.move_step(to, id, AccountMoveStep::Open);
        self.deliver(account);
        cut_over_at(self, 2);
        self.move_step(from, id, AccountMoveStep::Drop);
        self.cluster.meta(MetaCommand::EndMove { id: move_id, takeover });
        self.replicate();
    }

    fn run(&mut self, steps: usize) {
        for _ in 0..steps {
            let account = self.below(self.accounts.len());
            match self.below(12) {
                0 => self.move_account(account),
                1 => self.archive(),
                2..4 => self.snapshot(),
                4..6 => {
                    let shard = self.accounts[account].shard;
                    let len = self.cluster.groups[&shard].log.len();
                    let lost = self.below(len - self.replicated[&shard] + 1);
                    self.recover(shard, len - lost);
                }
                _ => self.deliver(account),
            }
        }
        self.archive();
    }

    fn open(&self, time_ms: i64) -> RepositorySource {
        RepositorySource::open(&self.target, &self.identity, Some(Timestamp(time_ms))).unwrap()
    }

    fn problems(&self) -> Vec<String> {
        let verified = self.writer.verify(VerifyDepth::Lists, &|_, _| {});
        verified.unwrap().problems
    }

    fn check_restores(&self, since_ms: i64) {
        assert_eq!(self.problems(), [""; 0]);
        assert_eq!(self.writer.health().unwrap().problems, [""; 0]);
        for (number, (time_ms, expected)) in (0..).zip(self.expected.range(since_ms..)) {
            // Alternate between the time of an entry and a time between two entries.
            let source = self.open(time_ms + number % 2 * 5);
            source.check_recoverable().unwrap();
            let records = DirectoryState::with(&source, |directory| directory.accounts()).unwrap();
            let restored = records.iter().map(|record| subjects(&source, record));
            assert_eq!(&Vec::from_iter(restored), expected, "at {time_ms}");
        }
    }

    /// Loses six messages (entries 2 to 7) in a recovery, and delivers another. Each has its own file.
    fn with_abandoned_mail() -> (Scenario, ShardId) {
        let mut scenario = Scenario::new(0);
        let shard = scenario.accounts[0].shard;
        for _ in 0..6 {
            scenario.deliver(0);
            scenario.archive();
        }
        let kept = scenario.replicated[&shard];
        scenario.recover(shard, kept);
        scenario.archived.insert(shard, kept);
        scenario.archive();
        scenario.deliver(0);
        scenario.archive();
        (scenario, shard)
    }

    fn remove_log_file(&self, shard: ShardId, first: u64, last: u64) {
        let files = fs::read_dir(self.dir.path().join(format!("backup/logs/{shard}")));
        let mut paths = files.unwrap().map(|file| file.unwrap().path());
        let name = format!("/{first:020}-{last:020}-");
        let path = paths.find(|path| path.to_str().unwrap().contains(&name));
        fs::remove_file(path.unwrap()).unwrap();
    }
}

const NEWEST_ONLY: Retention = Retention { all_days: 0, daily: 0, weekly: 0, monthly: 0 };

#[test]
fn accounts_restore_to_every_moment_across_moves_and_recoveries() {
    let seeds = match (env::var("MAILROOK_BACKUP_SEED"), env::var_os("MAILROOK_LONG")) {
        (Ok(seed), _) => vec![seed.parse().unwrap()],
        (_, Some(_)) => (0..200).collect(),
        (_, None) => (0..3).collect(),
    };
    for seed in seeds {
        println!("MAILROOK_BACKUP_SEED={seed}");
        let mut scenario = Scenario::new(seed);
        scenario.run(15);
        scenario.check_restores(0);
        scenario.snapshot();
        scenario.replicate();
        let window_ms = scenario.cluster.time_ms;
        scenario.run(15);
        scenario.writer.prune(&NEWEST_ONLY, window_ms).unwrap();
        scenario.check_restores(window_ms);
    }
}

#[test]
fn abandoned_timeline_is_verified_and_expires() {
    let (mut scenario, shard) = Scenario::with_abandoned_mail();
    scenario.snapshot();
    scenario.check_restores(0);
    scenario.remove_log_file(shard, 6, 6);
    assert!(scenario.problems().concat().contains("entry 6 of"));

    let now = scenario.cluster.time_ms;
    scenario.writer.prune(&NEWEST_ONLY, now).unwrap();
    let catalog = BackupCatalog::open(&scenario.target).unwrap();
    assert_eq!(catalog.timeline_ends(shard.0, &[]).unwrap(), []);
}

#[test]
fn advice_finds_an_account_that_a_recovery_lost() {
    let mut scenario = Scenario::new(0);
    let lost = scenario.cluster.add("c@example.test");
    scenario.snapshot();
    let at = mailrook_backup::exact_time(scenario.cluster.time_ms);
    scenario.recover(ShardId::META, scenario.replicated[&ShardId::META]);
    scenario.snapshot();
    let source = scenario.open(scenario.cluster.time_ms);
    let error = DirectoryState::with(&source, |past| Ok(past.no_account(&lost.address, "now")));
    let advice = error.unwrap().to_string();
    assert!(advice.contains(&format!("add --at {at}")), "{advice}");
    assert!(advice.contains("abandoned timeline"), "{advice}");
}

#[test]
fn timelines_are_not_spliced_if_the_fork_is_missing() {
    let (scenario, shard) = Scenario::with_abandoned_mail();
    scenario.remove_log_file(shard, 2, 3);
    let source = scenario.open(scenario.cluster.time_ms);
    assert!(source.check_recoverable().is_err());
    let place = (shard, scenario.accounts[0].id);
    let salvaged = AccountState::salvage(&source, place, None, |state| {
        let counts = state.contents()?.into_iter().map(|of| of.messages.len());
        Ok((counts.sum::<usize>(), state.replay.problems.len()))
    });
    assert_eq!(salvaged.unwrap(), (7, 1));
}

#[test]
fn recovery_of_a_reverted_shard_begins_its_timeline_after_the_abandoned_one() {
    let mut scenario = Scenario::new(0);
    (0..3).for_each(|_| scenario.deliver(0));
    scenario.archive();
    let shard = scenario.accounts[0].shard;
    let kept = scenario.replicated[&shard];
    scenario.cluster.time_ms += 60_000;
    let (group, now_ms) =
        (scenario.cluster.groups.get_mut(&shard).unwrap(), scenario.cluster.time_ms);
    group.log.truncate(kept);
    group.apply(now_ms, ShardCommand::Tick.encode());
    scenario.recover(shard, kept + 1);
    scenario.archived.insert(shard, kept + 1);
    scenario.archive();
    let place = (shard, scenario.accounts[0].id);
    let count = AccountState::salvage(&scenario.open(now_ms), place, None, |state| {
        Ok(state.contents()?.iter().map(|of| of.messages.len()).sum::<usize>())
    });
    assert_eq!(count.unwrap(), 3);
}

#[test]
fn both_histories_restore_after_each_rollback() {
    // The log ends before, at and after the end of the archive.
    for unnoticed in [0_usize, 3, 25] {
        let mut scenario = Scenario::new(unnoticed as u64);
        for _ in 0..2 {
            (0..3).for_each(|_| scenario.deliver(0));
            scenario.roll_back(unnoticed);
        }
        scenario.deliver(0);
        scenario.archive();
        scenario.check_restores(0);
    }
}

#[test]
fn abandoned_history_is_pruned_only_after_its_dismissal() {
    let mut scenario = Scenario::new(0);
    scenario.deliver(0);
    let end_ms = scenario.roll_back(1);
    let now_ms = scenario.cluster.time_ms;
    let prune = || scenario.writer.prune(&NEWEST_ONLY, now_ms).unwrap();
    assert_eq!(prune().snapshots, 0);
    scenario.check_restores(end_ms);
    let catalog = BackupCatalog::open(&scenario.target).unwrap();
    assert_eq!(catalog.dismiss_rollbacks().unwrap(), 1);
    assert_eq!(prune().snapshots, 1);
}

#[test]
fn time_between_a_rollback_and_its_snapshot_is_refused() {
    let mut scenario = Scenario::new(0);
    scenario.deliver(0);
    let end_ms = scenario.roll_back(1);
    let catalog = BackupCatalog::open(&scenario.target).unwrap();
    catalog.dismiss_rollbacks().unwrap();
    let at = Some(Timestamp(end_ms + 30_000));
    let opened = RepositorySource::open(&scenario.target, &scenario.identity, at);
    let error = opened.err().unwrap().to_string();
    assert!(error.contains(&mailrook_backup::exact_time(end_ms)), "{error}");
}

#[test]
fn history_that_is_recorded_after_a_rollback_is_read_at_its_end() {
    let mut scenario = Scenario::new(0);
    scenario.deliver(0);
    let end_ms = scenario.roll_back(1);
    scenario.deliver(0);
    scenario.archive();
    let now_ms = scenario.cluster.time_ms;
    for (recorded_ms, read_ms) in [(end_ms, end_ms), (end_ms + 30_000, end_ms), (now_ms, now_ms)] {
        let reader = mailrook_backup::BackupReader::open(&scenario.target, &scenario.identity);
        let source = RepositorySource::read_history(reader.unwrap(), Timestamp(recorded_ms));
        assert_eq!(source.unwrap().target_time().0, read_ms);
    }
}

#[test]
fn history_behind_a_damaged_snapshot_is_not_taken_for_the_one_before() {
    let mut scenario = Scenario::new(0);
    scenario.deliver(0);
    let end_ms = scenario.roll_back(1);
    scenario.cluster.time_ms += 60_000;
    scenario.deliver(0);
    scenario.archive();
    let files = fs::read_dir(scenario.dir.path().join("backup/snapshots")).unwrap();
    let newest = files.map(|file| file.unwrap().path()).max().unwrap();
    fs::write(newest, "damaged").unwrap();

    let later = Timestamp(scenario.cluster.time_ms);
    assert_eq!(scenario.open(end_ms).history_end(later).unwrap(), later);
    let reader = mailrook_backup::BackupReader::open(&scenario.target, &scenario.identity);
    let error = RepositorySource::read_history(reader.unwrap(), later).err().unwrap();
    assert!(error.to_string().contains("does not cover that time"), "{error}");
}

#[test]
fn salvage_does_not_cross_a_rollback() {
    let mut scenario = Scenario::new(0);
    scenario.deliver(0);
    let end_ms = scenario.roll_back(1);
    scenario.deliver(0);
    scenario.archive();
    assert!(scenario.open(end_ms).precedes_rollback().unwrap());
    let source = scenario.open(scenario.cluster.time_ms);
    assert!(!source.precedes_rollback().unwrap());
    assert!(source.older().unwrap().is_none());

    let abandoned = source.rewound(Timestamp(end_ms)).unwrap();
    let shard = scenario.accounts[0].shard;
    let mut position = abandoned.position(shard).unwrap();
    while let Some(next) = abandoned.skip_damage(shard, position).unwrap() {
        assert_eq!(timeline_of(next.term), 0);
        position = next;
    }
}

#[test]
fn kept_copy_has_the_mail_that_a_rolled_back_source_lost() {
    let mut scenario = Scenario::new(0);
    let (id, from) = (scenario.accounts[0].id, scenario.accounts[0].shard);
    let to = if from == ONE { TWO } else { ONE };
    scenario.moves += 1;
    scenario.move_step(to, id, AccountMoveStep::Begin);
    let (round, noted_from) = (1, 1);
    scenario.move_step(from, id, AccountMoveStep::StartCopyRound { round, noted_from });
    let kept = scenario.cluster.groups[&from].log.len();
    scenario.deliver(0);
    let AccountMoveReply::Fenced { record } = scenario.move_step(from, id, AccountMoveStep::Fence)
    else {
        panic!("the account was not fenced");
    };
    scenario.move_step(to, id, scenario.install_step(from, id));
    scenario.move_step(to, id, AccountMoveStep::Complete { record });
    scenario.recover(from, kept);
    scenario.snapshot();
    let source = scenario.open(scenario.cluster.time_ms);
    let count = |kept_copy: Option<ShardId>| {
        let selection = crate::selection::Selection { kept_copy, ..Default::default() };
        let contents = selection.read_account(&source, (from, id), |state| state.contents());
        contents.ok().map(|all| all.iter().map(|of| of.messages.len()).sum::<usize>())
    };
    assert_eq!(count(Some(to)), Some(count(None).unwrap() + 1));
    for wrong in [from, ShardId::META, ShardId(9)] {
        assert_eq!(count(Some(wrong)), None);
    }
}
