//! Moves of accounts between two shards while they are in use, compared with a reference of one
//! shard. Whatever step is interrupted, taken over, abandoned or delayed, every operation is
//! executed once, and every account is as if it had never moved.

use std::collections::BTreeMap;

use mailrook_kv::{KvStore, MemoryStore};
use mailrook_mailbox::{
    AccountAdminOperation, AccountMoveCommand, AccountMoveProgress, AccountMoveReply,
    AccountMoveStage, AccountMoveStep, AccountOperation, BodySource, CommandRefusal,
    DeliverCommand, DeliveryOutcome, MoveFencingToken, MovedKeyValue, ShardAnswer, ShardCommand,
    ShardQuery, ShardReply, check_invariants, execute_query,
};
use mailrook_types::AccountId;
use proptest::prelude::*;

use crate::{
    Entry, START_MS, apply, cases, compare,
    generate::{ACCOUNTS, Clients, chunks, number_of},
    reference::Reference,
    step_ms,
};

/// Two shards with the moves between them.
pub(crate) struct Cluster {
    pub shards: [MemoryStore; 2],
    pub logs: [Vec<Entry>; 2],
    pub now: i64,
    /// Number of a shard's commands per check of its invariants.
    pub check_interval: usize,
    /// Shard of each account according to the directory.
    homes: BTreeMap<u64, usize>,
    moves: BTreeMap<u64, Move>,
    last_move: u64,
    /// Steps that were sent before. Any of them may arrive again later.
    sent: Vec<(usize, AccountMoveCommand)>,
}

/// Move in progress.
struct Move {
    by: MoveFencingToken,
    from: usize,
    to: usize,
    next: Next,
    /// True if other steps interfered, so that the move may fail.
    is_disturbed: bool,
}

/// Next action of the mover.
#[derive(Clone)]
enum Next {
    Begin,
    Leave(u32),
    /// Copies everything, or the changes of a round, starting after a key. The current round is
    /// given.
    Copy {
        round: Option<u32>,
        after: Option<Vec<u8>>,
        last: u32,
    },
    /// The data of this round is copied, unless another mover has taken over and does not know.
    Copied {
        last: u32,
        is_known: bool,
    },
    Complete(Vec<u8>),
    /// The directory has committed the move.
    Open,
    Drop,
    /// The directory has abandoned the move.
    Discard,
    Return,
}

impl Cluster {
    pub fn new() -> Cluster {
        Cluster {
            shards: [MemoryStore::new(), MemoryStore::new()],
            logs: Default::default(),
            now: START_MS,
            check_interval: 1,
            homes: (1..=ACCOUNTS).map(|account| (account, 0)).collect(),
            moves: BTreeMap::new(),
            last_move: 0,
            sent: Vec::new(),
        }
    }

    pub fn apply(&mut self, shard: usize, command: &ShardCommand) -> ShardReply {
        let entry = Entry { time_ms: self.now, bytes: command.encode() };
        let reply = apply(&self.shards[shard], std::slice::from_ref(&entry)).remove(0);
        self.logs[shard].push(entry);
        if self.logs[shard].len().is_multiple_of(self.check_interval) {
            let violations = check_invariants(&self.shards[shard].snapshot()).unwrap();
            assert!(violations.is_empty(), "shard {shard} after {command:?}: {violations:#?}");
        }
        ShardReply::decode(&reply).unwrap()
    }

    fn ask(&self, shard: usize, query: &ShardQuery) -> ShardAnswer {
        execute_query(&self.shards[shard].snapshot(), self.now, query).unwrap()
    }

    pub fn is_moving(&self, account: AccountId) -> bool {
        self.moves.contains_key(&account.0)
    }

    pub fn home(&self, account: AccountId) -> usize {
        self.homes[&account.0]
    }

    /// Sends a part of a command to the shard that has the account, which may have left it or not
    /// arrived yet.
    fn send(
        &mut self,
        account: AccountId,
        command: &ShardCommand,
        is_elsewhere: impl Fn(&ShardReply) -> bool,
    ) -> ShardReply {
        loop {
            let reply = self.apply(self.home(account), command);
            if !is_elsewhere(&reply) {
                return reply;
            }
            assert!(self.moves.contains_key(&account.0), "nobody opens it");
            self.step(account.0);
        }
    }

    pub fn client(&mut self, command: &ShardCommand) -> ShardReply {
        match command {
            ShardCommand::Account(of) => {
                if let AccountOperation::Account(AccountAdminOperation::Delete) = of.operation {
                    self.disturb();
                }
                self.send(of.account, command, |reply| {
                    *reply == ShardReply::Account(Err(CommandRefusal::AccountNotHere))
                })
            }
            ShardCommand::Deliver(deliver)
            | ShardCommand::DeliverTransmission { delivery: deliver, .. } => {
                for confirmation in &deliver.confirmed_acks {
                    self.client(&ShardCommand::Confirm(vec![*confirmation]));
                }
                let mut all = vec![None; deliver.recipients.len()];
                for account in 1..=ACCOUNTS {
                    let account = AccountId(account);
                    let places = 0..deliver.recipients.len();
                    let places: Vec<usize> =
                        places.filter(|at| deliver.recipients[*at].account == account).collect();
                    if places.is_empty() {
                        continue;
                    }
                    let mut part = deliver.clone();
                    part.recipients.retain(|to| to.account == account);
                    part.confirmed_acks = Vec::new();
                    let elsewhere = DeliveryOutcome::Refused(CommandRefusal::AccountNotHere);
                    let reply = self.send(
                        account,
                        &with_delivery(command, part),
                        |reply| matches!(reply, ShardReply::Deliver(of) if of.contains(&elsewhere)),
                    );
                    let ShardReply::Deliver(outcomes) = reply else {
                        panic!("not a delivery's reply: {reply:?}");
                    };
                    for (at, outcome) in places.into_iter().zip(outcomes) {
                        all[at] = Some(outcome);
                    }
                }
                ShardReply::Deliver(all.into_iter().map(Option::unwrap).collect())
            }
            ShardCommand::Confirm(confirmations) => {
                let account = confirmations[0].account;
                self.send(account, command, |reply| *reply != ShardReply::Done)
            }
            ShardCommand::MaildropLock(of) => self.send(of.account, command, |reply| {
                *reply == ShardReply::Maildrop(Err(CommandRefusal::AccountNotHere))
            }),
            ShardCommand::Tick | ShardCommand::IndexTables => {
                self.apply(0, command);
                self.apply(1, command)
            }
            other => panic!("not in this test: {other:?}"),
        }
    }

    fn moving(
        &mut self,
        shard: usize,
        account: u64,
        by: MoveFencingToken,
        step: AccountMoveStep,
    ) -> Moved {
        let command =
            AccountMoveCommand { account: AccountId(account), token: by, step, cursor: Vec::new() };
        self.sent.push((shard, command.clone()));
        match self.apply(shard, &ShardCommand::MoveAccount(command)) {
            ShardReply::Move(reply) => reply,
            other => panic!("not a move's reply: {other:?}"),
        }
    }

    pub fn begin(&mut self, account: u64) {
        if self.moves.contains_key(&account) {
            return;
        }
        self.last_move += 1;
        let from = self.homes[&account];
        let by = MoveFencingToken { move_id: self.last_move, takeover: 0 };
        let of = Move {
            by,
            from,
            to: 1 - from,
            next: Next::Begin,
            is_disturbed: self.ask(from, &quota_of(account)) == ShardAnswer::NoSuchAccount,
        };
        self.moves.insert(account, of);
    }

    /// Another mover takes over. It knows only what the directory and the shards say.
    fn take_over(&mut self, account: u64) {
        let Some(of) = self.moves.get_mut(&account) else {
            return;
        };
        of.by.takeover += 1;
        if !matches!(of.next, Next::Open | Next::Drop | Next::Discard | Next::Return) {
            of.next = Next::Begin;
        }
    }

    /// The directory abandons a move, unless it is decided already.
    pub fn give_up(&mut self, account: u64) {
        if let Some(of) = self.moves.get_mut(&account)
            && !matches!(of.next, Next::Open | Next::Drop)
        {
            of.next = Next::Discard;
            of.is_disturbed = true;
        }
    }

    /// Repeats a step that was sent before, by whichever mover.
    fn echo(&mut self, back: usize) {
        if self.sent.is_empty() {
            return;
        }
        let at = self.sent.len() - 1 - back % self.sent.len();
        let (shard, command) = self.sent[at].clone();
        self.disturb();
        self.apply(shard, &ShardCommand::MoveAccount(command));
    }

    fn disturb(&mut self) {
        let moves = self.moves.values_mut();
        moves.for_each(|of| of.is_disturbed = true);
    }

    /// Executes the next step of an account's move.
    pub fn step(&mut self, account: u64) {
        let Some(mut of) = self.moves.remove(&account) else {
            return;
        };
        let decided = matches!(of.next, Next::Discard | Next::Return);
        let then = self.next(account, of.by, of.from, of.to, of.next);
        let fails = !decided && matches!(then, Some(Next::Discard));
        assert!(of.is_disturbed || !fails, "a move of {account} fails");
        if let Some(next) = then {
            of.next = next;
            self.moves.insert(account, of);
        }
    }

    /// Executes one action of the mover. Returns the next one.
    fn next(
        &mut self,
        account: u64,
        by: MoveFencingToken,
        from: usize,
        to: usize,
        next: Next,
    ) -> Option<Next> {
        let again = next.clone();
        match next {
            Next::Begin => self.begin_on_target(account, by, (from, to)),
            Next::Leave(round) => {
                let step = AccountMoveStep::StartCopyRound { round, noted_from: 1 };
                let copy = Next::Copy { round: None, after: None, last: round };
                next_after(self.moving(from, account, by, step), copy, again)
            }
            Next::Copy { round, after, last } => {
                self.copy_page(account, by, (from, to), (round, after, last))
            }
            Next::Copied { last, is_known } => self.fence(account, by, (from, to), last, is_known),
            Next::Complete(record) => {
                let completed = self.moving(to, account, by, AccountMoveStep::Complete { record });
                if completed == Ok(AccountMoveReply::Done) {
                    self.homes.insert(account, to);
                    return Some(Next::Open);
                }
                Some(Next::Discard)
            }
            Next::Open => {
                assert_eq!(
                    self.moving(to, account, by, AccountMoveStep::Open),
                    Ok(AccountMoveReply::Done)
                );
                Some(Next::Drop)
            }
            Next::Drop => match self.moving(from, account, by, AccountMoveStep::Drop) {
                Ok(AccountMoveReply::Done) => None,
                Ok(AccountMoveReply::More { .. }) => Some(Next::Drop),
                other => panic!("not dropped: {other:?}"),
            },
            Next::Discard => match self.moving(to, account, by, AccountMoveStep::Discard) {
                Ok(AccountMoveReply::Done) => Some(Next::Return),
                Ok(AccountMoveReply::More { .. }) => Some(Next::Discard),
                other => panic!("not discarded: {other:?}"),
            },
            Next::Return => match self.moving(from, account, by, AccountMoveStep::Return) {
                Ok(AccountMoveReply::Done) => None,
                Ok(AccountMoveReply::More { .. }) => Some(Next::Return),
                // The move had not started on the source.
                Err(CommandRefusal::StaleAccountMove) => None,
                other => panic!("not returned: {other:?}"),
            },
        }
    }

    fn begin_on_target(
        &mut self,
        account: u64,
        by: MoveFencingToken,
        (from, to): (usize, usize),
    ) -> Option<Next> {
        let begun = self.moving(to, account, by, AccountMoveStep::Begin);
        let progress = ShardQuery::AccountMoveProgress { account: AccountId(account) };
        let then = match self.ask(from, &progress) {
            ShardAnswer::AccountMoveProgress(Some(AccountMoveProgress { token: last, stage }))
                if last.move_id == by.move_id =>
            {
                match stage {
                    AccountMoveStage::Copying(round) => Next::Leave(round + 1),
                    AccountMoveStage::Fenced(last) => Next::Copied { last, is_known: false },
                    _ => Next::Discard,
                }
            }
            _ => Next::Leave(1),
        };
        next_after(begun, then, Next::Begin)
    }

    /// Copies one page of key-value pairs.
    fn copy_page(
        &mut self,
        account: u64,
        by: MoveFencingToken,
        (from, to): (usize, usize),
        (round, after, last): (Option<u32>, Option<Vec<u8>>, u32),
    ) -> Option<Next> {
        let again = Next::Copy { round, after: after.clone(), last };
        let query = ShardQuery::MovedKeyValues { account: AccountId(account), by, round, after };
        let ShardAnswer::MovedKeyValues { pairs, next } = self.ask(from, &query) else {
            return Some(Next::Discard);
        };
        let step = AccountMoveStep::Install(self.with_bodies(pairs));
        let then = match (next, round) {
            (Some(after), round) => Next::Copy { round, after: Some(after), last },
            (None, round) if round.unwrap_or(0) < last => {
                Next::Copy { round: Some(round.unwrap_or(0) + 1), after: None, last }
            }
            _ => Next::Copied { last, is_known: true },
        };
        next_after(self.moving(to, account, by, step), then, again)
    }

    /// Fences the account and copies the changes of the last rounds.
    fn fence(
        &mut self,
        account: u64,
        by: MoveFencingToken,
        (from, to): (usize, usize),
        last: u32,
        is_known: bool,
    ) -> Option<Next> {
        match self.moving(from, account, by, AccountMoveStep::Fence) {
            Ok(AccountMoveReply::Fenced { record }) => {
                let first = if is_known { last } else { 0 };
                for round in first..=last {
                    let round = (round > 0).then_some(round);
                    let mut copy = Next::Copy { round, after: None, last: 0 };
                    while let Next::Copy { round: of, .. } = &copy
                        && *of == round
                    {
                        copy = self.next(account, by, from, to, copy)?;
                    }
                }
                Some(Next::Complete(record))
            }
            _ => Some(Next::Discard),
        }
    }

    fn with_bodies(&self, mut pairs: Vec<MovedKeyValue>) -> Vec<MovedKeyValue> {
        for message in pairs.iter_mut().filter_map(|pair| pair.message.as_mut()) {
            message.source = Some(BodySource::Inline(chunks(number_of(&message.hash))));
        }
        pairs
    }
}

/// Returns `then` after a complete step, and `again` after a part of one.
fn next_after(reply: Moved, then: Next, again: Next) -> Option<Next> {
    match reply {
        Ok(AccountMoveReply::Done) => Some(then),
        Ok(AccountMoveReply::More { .. }) => Some(again),
        // A repeated step interfered, or the account was removed.
        _ => Some(Next::Discard),
    }
}

fn quota_of(account: u64) -> ShardQuery {
    ShardQuery::Quota { account: AccountId(account) }
}

type Moved = Result<AccountMoveReply, CommandRefusal>;

/// The same kind of command with another delivery.
fn with_delivery(command: &ShardCommand, delivery: DeliverCommand) -> ShardCommand {
    match command {
        ShardCommand::DeliverTransmission { begun, .. } => {
            ShardCommand::DeliverTransmission { delivery, begun: *begun }
        }
        _ => ShardCommand::Deliver(delivery),
    }
}

/// Puts the bodies into the command. `None` if it does not concern accounts.
fn fit(mut command: ShardCommand) -> Option<ShardCommand> {
    let inline = |body: &mut mailrook_mailbox::NewMessageBody| {
        body.source = BodySource::Inline(chunks(number_of(&body.hash)));
    };
    match &mut command {
        ShardCommand::Account(of) => match &mut of.operation {
            AccountOperation::Append(append) => {
                (append.messages.iter_mut()).for_each(|message| inline(&mut message.body));
            }
            AccountOperation::AppendUploaded { .. } => return None,
            _ => {}
        },
        ShardCommand::Deliver(deliver)
        | ShardCommand::DeliverTransmission { delivery: deliver, .. } => inline(&mut deliver.body),
        ShardCommand::Confirm(_)
        | ShardCommand::Tick
        | ShardCommand::IndexTables
        | ShardCommand::MaildropLock(_) => {}
        _ => return None,
    }
    Some(command)
}

fn run(steps: &[[u8; 40]]) {
    let (mut cluster, mut reference) = (Cluster::new(), Reference::default());
    let mut clients = Clients::default();
    for (at, step) in steps.iter().enumerate() {
        cluster.now += step_ms(step[0]);
        let account = u64::from(step[1]) % ACCOUNTS + 1;
        match step[2] % 32 {
            0..=3 => cluster.begin(account),
            4 => cluster.take_over(account),
            5 => cluster.give_up(account),
            6 => cluster.echo(step[3].into()),
            7..=21 => cluster.step(account),
            _ => {}
        }
        let command = match at {
            0..3 => clients.create(at as u64 + 1),
            _ => clients.next(cluster.now, &step[4..]),
        };
        let Some(command) = fit(command) else {
            continue;
        };
        let real = cluster.client(&command);
        let expected = reference.apply(cluster.now, &command, &real);
        assert_eq!(real, expected, "to step {at}, {command:?}");
        clients.hear(&command, &real);
        cluster.compare(&reference);
    }
    // All moves are finished, and everything else expires.
    while let Some(account) = cluster.moves.keys().next().copied() {
        cluster.step(account);
    }
    for _ in 0..30 {
        cluster.now += 86_400_000;
        cluster.client(&ShardCommand::Tick);
    }
    reference.apply(cluster.now, &ShardCommand::Tick, &ShardReply::Done);
    cluster.compare(&reference);
}

impl Cluster {
    /// Checks that every account is served as the reference says by its shard, and not by the
    /// other.
    fn compare(&self, reference: &Reference) {
        for account in 1..=ACCOUNTS {
            let home = self.homes[&account];
            let query = quota_of(account);
            let elsewhere = self.ask(1 - home, &query);
            assert!(
                matches!(elsewhere, ShardAnswer::AccountNotHere | ShardAnswer::NoSuchAccount),
                "{account} is at two shards: {elsewhere:?}"
            );
            if self.ask(home, &query) != ShardAnswer::AccountNotHere {
                let snapshot = self.shards[home].snapshot();
                compare::account(&snapshot, self.now, reference, account);
            } else {
                assert!(self.moves.contains_key(&account), "{account} is lost");
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: cases(), ..ProptestConfig::default() })]

    #[test]
    fn moved_accounts_are_as_if_they_had_stayed(
        steps in prop::collection::vec(any::<[u8; 40]>(), 3..160),
    ) {
        run(&steps);
    }
}
