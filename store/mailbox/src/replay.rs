//! Replay of a single account's commands on a backup of its shard, skipping those of other
//! accounts.
//!
//! An account's messages depend on nothing else in its shard, except for uploads and bodies first
//! stored for other accounts. Its state at any moment therefore follows from its records in a
//! snapshot and the commands that affect it. Cleanup is skipped: nothing depends on its timing, and
//! it would have to read other accounts' data.

use std::{borrow::Cow, collections::HashSet, ops::Range};

use mailrook_kv::{KeySpace, KvError, StateView};
use mailrook_types::{AccountId, BlobHash, UploadId};

use crate::{
    AccountMoveStep, AccountOperation, AdoptionChange, AdoptionOperation, BodySource,
    DeliveryAckConfirmation, NewMessageBody, ReplacementMessage, ScriptText, ShardCommand,
    apply::rewind_time,
    key::{self, EXPIRY, PURGE_QUEUE},
    queue,
    record::{AccountRecord, ShardRecord, Skips},
};

/// Far-future timestamp that marks cleanup as already done. It leaves headroom against overflow.
pub(crate) const CLEANED_UNTIL_MS: i64 = i64::MAX / 4;

/// Prefix of all keys of an account, in [`KeySpace::Index`] and in [`KeySpace::Detail`].
pub fn account_keys(account: AccountId) -> Vec<u8> {
    key::account_prefix(account)
}

/// Range of all keys of the mail queue, in [`KeySpace::Index`].
pub fn queue_keys() -> Range<Vec<u8>> {
    vec![queue::key::SUMMARY]..vec![queue::key::ORIGINAL + 1]
}

/// Key in [`KeySpace::Body`] of a single-chunk body that was sent inline, with a legacy codec.
pub fn single_chunk_key(hash: &BlobHash) -> Vec<u8> {
    key::chunk(hash, None, 0)
}

/// Prepares a shard's state for a partial replay.
///
/// # Errors
/// The state cannot be read.
pub fn begin_partial_replay(view: &mut StateView<'_>) -> Result<(), KvError> {
    let shard = ShardRecord {
        expired_until_ms: CLEANED_UNTIL_MS,
        has_expiry_backlog: false,
        mailboxes_to_purge: 0,
        ..ShardRecord::read(&*view)?
    };
    view.put(KeySpace::Index, key::shard(), shard.encode());
    rewind_time::abandon(view)
}

/// True for keys that only schedule cleanup. A partial replay must not see such keys from the
/// snapshot.
pub fn is_cleanup_key(key: &[u8]) -> bool {
    key.first().is_some_and(|tag| (EXPIRY..=PURGE_QUEUE).contains(tag))
}

/// Selects the commands that an account's state depends on. This takes two passes over the log,
/// because a command references uploads that precede it.
#[derive(Clone, Debug)]
pub struct AccountReplay {
    account: AccountId,
    uploads: HashSet<UploadId>,
    /// Uploads that are referenced by commands of other accounts.
    uploads_of_others: HashSet<UploadId>,
    /// True if an upload contains a batch of messages, whose bodies may be in further uploads that
    /// only that batch references.
    has_uploaded_batch: bool,
    /// True if the account moved in from another shard. Bodies that this shard already had were not
    /// copied, so the commands that stored them are needed too. Also true if another account moved in
    /// that may have made the whole shard skip numbers.
    needs_all: bool,
}

impl AccountReplay {
    /// Creates a selector that is ready for the first pass over the log.
    pub fn new(account: AccountId) -> AccountReplay {
        AccountReplay {
            account,
            uploads: HashSet::new(),
            uploads_of_others: HashSet::new(),
            has_uploaded_batch: false,
            needs_all: false,
        }
    }

    /// First pass: records what a command depends on. Returns true if the command affects the
    /// account.
    pub fn note(&mut self, command: &ShardCommand) -> bool {
        let concerns = self.concerns(command);
        let uploads = match concerns {
            true => &mut self.uploads,
            false => &mut self.uploads_of_others,
        };
        let mut note_body = |body: &NewMessageBody| {
            if let BodySource::Uploaded { upload, .. } = &body.source {
                uploads.insert(*upload);
            }
        };
        let mut has_uploaded_batch = false;
        match command {
            ShardCommand::Account(command) => match &command.operation {
                AccountOperation::Append(batch)
                | AccountOperation::Replace { by: ReplacementMessage::Carried(batch), .. }
                | AccountOperation::RestoreMessages {
                    messages: ReplacementMessage::Carried(batch),
                    ..
                }
                | AccountOperation::Adopt(AdoptionOperation {
                    change:
                        AdoptionChange::AddMessages {
                            messages: ReplacementMessage::Carried(batch), ..
                        },
                    ..
                }) => {
                    let bodies = batch.messages.iter().map(|message| &message.body);
                    bodies.for_each(&mut note_body);
                }
                AccountOperation::AppendUploaded { upload, .. }
                | AccountOperation::Replace {
                    by: ReplacementMessage::Uploaded { upload, .. },
                    ..
                }
                | AccountOperation::RestoreMessages {
                    messages: ReplacementMessage::Uploaded { upload, .. },
                    ..
                }
                | AccountOperation::Adopt(AdoptionOperation {
                    change:
                        AdoptionChange::AddMessages {
                            messages: ReplacementMessage::Uploaded { upload, .. },
                            ..
                        },
                    ..
                }) => {
                    uploads.insert(*upload);
                    has_uploaded_batch = true;
                }
                AccountOperation::Sieve(operation) => {
                    if let Some(ScriptText::Uploaded { upload, .. }) = operation.change.text() {
                        uploads.insert(*upload);
                    }
                }
                _ => {}
            },
            ShardCommand::Deliver(command)
            | ShardCommand::DeliverTransmission { delivery: command, .. } => {
                note_body(&command.body)
            }
            ShardCommand::DeliverWithSieve { delivery, actions, .. } => {
                let edited = actions.iter().flatten().flat_map(|of| &of.bodies);
                edited.chain([&delivery.body]).for_each(&mut note_body);
            }
            ShardCommand::MoveAccount(command) if concerns => {
                // The snapshot may have been taken after the move began.
                self.needs_all |= matches!(
                    command.step,
                    AccountMoveStep::Begin
                        | AccountMoveStep::Install(_)
                        | AccountMoveStep::InstallUploaded { .. }
                );
            }
            ShardCommand::MoveAccount(command) => {
                if let AccountMoveStep::Complete { record } = &command.step {
                    self.needs_all |=
                        AccountRecord::decode(record).is_ok_and(|of| of.skips != Skips::default());
                }
            }
            _ => {}
        }
        self.has_uploaded_batch |= concerns && has_uploaded_batch;
        concerns
    }

    /// Second pass: returns the part of an encoded command to apply, if any.
    pub fn select<'a>(&self, command: &ShardCommand, encoded: &'a [u8]) -> Option<Cow<'a, [u8]>> {
        if self.needs(command) {
            return Some(Cow::Borrowed(encoded));
        }
        // Confirmations decide whether the same bytes are a new message, and may be piggybacked on
        // other accounts' deliveries.
        let confirmations = match command {
            ShardCommand::Confirm(confirmations) => confirmations,
            ShardCommand::Deliver(delivery)
            | ShardCommand::DeliverTransmission { delivery, .. }
            | ShardCommand::DeliverWithSieve { delivery, .. } => &delivery.confirmed_acks,
            _ => return None,
        };
        let own = confirmations.iter().filter(|of| of.account == self.account);
        let own: Vec<DeliveryAckConfirmation> = own.cloned().collect();
        (!own.is_empty()).then(|| Cow::Owned(ShardCommand::Confirm(own).encode()))
    }

    fn needs(&self, command: &ShardCommand) -> bool {
        match command {
            ShardCommand::Upload(chunk) => {
                let may_be_needed = || !self.uploads_of_others.contains(&chunk.upload);
                self.needs_all
                    || self.uploads.contains(&chunk.upload)
                    || self.has_uploaded_batch && may_be_needed()
            }
            // A rewind makes deduplication keys stale. The caller tracks the log time itself.
            ShardCommand::RewindTime { .. } => true,
            // It may raise the shard's skips, for an account that the snapshot has in full.
            ShardCommand::MoveAccount(of) if matches!(of.step, AccountMoveStep::Open) => true,
            command => self.needs_all || self.concerns(command),
        }
    }

    fn concerns(&self, command: &ShardCommand) -> bool {
        match command {
            ShardCommand::Account(command) => command.account == self.account,
            ShardCommand::Deliver(command)
            | ShardCommand::DeliverTransmission { delivery: command, .. }
            | ShardCommand::DeliverWithSieve { delivery: command, .. } => {
                let mut recipients = command.recipients.iter();
                recipients.any(|recipient| recipient.account == self.account)
            }
            ShardCommand::MoveAccount(command) => command.account == self.account,
            ShardCommand::RenewUidValidity { account, .. } => *account == self.account,
            // The next UIDs depend on it.
            ShardCommand::SkipNumbers => true,
            // POP3 deletes only under its lock.
            ShardCommand::MaildropLock(command) => command.account == self.account,
            // These matter only for a later command of the account.
            ShardCommand::Upload(_) | ShardCommand::Confirm(_) => false,
            ShardCommand::Table(_)
            | ShardCommand::IndexTables
            | ShardCommand::Tick
            | ShardCommand::RewindTime { .. }
            | ShardCommand::MoveSlots(_)
            | ShardCommand::Queue(_)
            | ShardCommand::Cold(_)
            | ShardCommand::FreeBodies(_) => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::ops::ControlFlow;

    use mailrook_kv::{
        KeySpace, KvError, KvStore, MemorySnapshot, ReadView, ScanDirection, StateMachine,
        WriteOverlay,
    };
    use mailrook_types::{AccountId, Timestamp, Uid};

    use super::*;
    use crate::{
        AccountAdminOperation, AccountCommand, AccountMoveCommand, AccountMoveReply,
        DeduplicationKey, MaildropLockAction, MaildropLockCommand, MoveFencingToken, QuotaLimit,
        ShardAnswer, ShardStateMachine, testing::*,
    };

    /// Snapshot without the queues of cleanup.
    struct WithoutCleanup(MemorySnapshot);

    impl ReadView for WithoutCleanup {
        fn get(&self, space: KeySpace, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
            match space == KeySpace::Index && is_cleanup_key(key) {
                true => Ok(None),
                false => self.0.get(space, key),
            }
        }

        fn scan(
            &self,
            space: KeySpace,
            start: &[u8],
            end: &[u8],
            direction: ScanDirection,
            visit: &mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>,
        ) -> Result<(), KvError> {
            match space == KeySpace::Index && is_cleanup_key(start) {
                true => Ok(()),
                false => self.0.scan(space, start, end, direction, visit),
            }
        }
    }

    #[test]
    fn one_account_is_replayed_without_the_others() {
        let mut world = World::new();
        let other = AccountId(ACCOUNT.0 + 1);
        let create = AccountOperation::Account(AccountAdminOperation::Create {
            mailboxes: Vec::new(),
            quota: QuotaLimit::default(),
        });
        let op = world.op();
        world.apply(&ShardCommand::Account(AccountCommand {
            account: other,
            op,
            operation: create,
        }));
        world.append(5);
        world.change(AccountOperation::Remove { mailbox: INBOX, uids: set("1") }).unwrap();
        let snapshot = world.store.snapshot();

        // Both get the same message, one more of his own, and the other one removes his.
        let mut log = Vec::new();
        let mut apply = |world: &mut World, command: ShardCommand| {
            world.now += 7_200_000;
            world.apply(&command);
            log.push((world.now, command));
        };
        let mut delivery = world.delivery(1);
        let mut second = delivery.recipients[0].clone();
        second.account = other;
        delivery.recipients.push(second);
        apply(&mut world, ShardCommand::Deliver(delivery));
        for (account, uids) in [(other, "1"), (ACCOUNT, "2:3")] {
            let command = AccountCommand {
                account,
                op: world.op(),
                operation: AccountOperation::Remove { mailbox: INBOX, uids: set(uids) },
            };
            apply(&mut world, ShardCommand::Account(command));
        }
        apply(&mut world, ShardCommand::SkipNumbers);
        let mut delivery = world.delivery(2);
        delivery.op = world.op();
        apply(&mut world, ShardCommand::Deliver(delivery));
        apply(&mut world, ShardCommand::Tick);

        assert_eq!(assert_replayed(&world, snapshot, &log), 4);
    }

    /// A device sends the same alarm three times, and a POP3 client deletes the first.
    #[test]
    fn confirmations_and_locks_are_replayed() {
        let mut world = World::new();
        let snapshot = world.store.snapshot();
        let confirmation = |uid| DeliveryAckConfirmation {
            account: ACCOUNT,
            mailbox: INBOX,
            uid: Uid::new(uid).unwrap(),
            key: DeduplicationKey([7; 32]),
        };
        let first = world.delivery(7);
        let second = world.delivery(7);
        let mut of_other = world.delivery(8);
        of_other.recipients[0].account = AccountId(ACCOUNT.0 + 1);
        of_other.confirmed_acks.push(confirmation(2));
        let commands = [
            ShardCommand::Deliver(first),
            ShardCommand::Confirm(vec![confirmation(1)]),
            ShardCommand::Deliver(second),
            ShardCommand::Deliver(of_other),
            ShardCommand::Deliver(world.delivery(7)),
            ShardCommand::MaildropLock(MaildropLockCommand {
                account: ACCOUNT,
                holder: holder(1, 1),
                step: MaildropLockAction::Take { lease_ms: 10_000 },
            }),
            ShardCommand::Account(AccountCommand {
                account: ACCOUNT,
                op: world.op(),
                operation: AccountOperation::CloseMaildrop {
                    holder: holder(1, 1),
                    mailbox: INBOX,
                    uids: set("1"),
                },
            }),
        ];
        let log = commands.map(|command| {
            world.apply(&command);
            (world.now, command)
        });
        assert_eq!(world.uids(INBOX), "2:3");
        assert_replayed(&world, snapshot, &log);
    }

    #[test]
    fn message_sent_again_after_a_rewind_is_replayed() {
        const DAY_MS: i64 = 86_400_000;
        let mut world = World::new();
        let transmit = |world: &mut World| {
            let (delivery, begun) = (world.delivery(7), Some(Timestamp(world.now)));
            let command = ShardCommand::DeliverTransmission { delivery, begun };
            world.apply(&command);
            (world.now, command)
        };
        world.now += 2 * DAY_MS;
        transmit(&mut world);
        let before = world.store.snapshot();
        let from = Timestamp(world.now);
        let rewind = ShardCommand::RewindTime { from };
        world.now -= 2 * DAY_MS;
        world.apply(&rewind);
        let after = world.store.snapshot();
        let log = [(world.now, rewind), transmit(&mut world)];
        assert_eq!(world.uids(INBOX), "1:2");
        assert_replayed(&world, before, &log);
        assert_replayed(&world, after, &log[1..]);
    }

    /// The move copies no body, because the target shard stores it for another account first.
    #[test]
    fn move_that_began_before_the_snapshot_is_replayed() {
        let (mut source, mut target) = (World::new(), World::empty());
        let other = AccountId(ACCOUNT.0 + 1);
        let create = AccountCommand {
            account: other,
            op: target.op(),
            operation: AccountOperation::Account(AccountAdminOperation::Create {
                mailboxes: Vec::new(),
                quota: QuotaLimit::default(),
            }),
        };
        target.apply(&ShardCommand::Account(create));
        let token = MoveFencingToken { move_id: 1, takeover: 0 };
        target.moving(token, AccountMoveStep::Begin).unwrap();
        let snapshot = target.store.snapshot();

        let delivery = source.delivery(7);
        source.apply(&ShardCommand::Deliver(delivery));
        let start = AccountMoveStep::StartCopyRound { round: 1, noted_from: 1 };
        source.moving(token, start).unwrap();
        let fenced = source.moving(token, AccountMoveStep::Fence);
        let Ok(AccountMoveReply::Fenced { record }) = fenced else {
            panic!("the account was not fenced");
        };
        let query = crate::ShardQuery::MovedKeyValues {
            account: ACCOUNT,
            by: token,
            round: None,
            after: None,
        };
        let ShardAnswer::MovedKeyValues { pairs, next: None } = source.ask(&query) else {
            panic!("expected a single page of pairs");
        };

        let mut of_other = target.delivery(7);
        of_other.recipients[0].account = other;
        let move_command = |step| {
            ShardCommand::MoveAccount(AccountMoveCommand {
                account: ACCOUNT,
                token,
                step,
                cursor: Vec::new(),
            })
        };
        let commands = [
            ShardCommand::Deliver(of_other),
            move_command(AccountMoveStep::Install(pairs)),
            move_command(AccountMoveStep::Complete { record }),
            move_command(AccountMoveStep::Open),
        ];
        let log = commands.map(|command| {
            target.apply(&command);
            (target.now, command)
        });
        assert_eq!(target.uids(INBOX), "1");
        assert_replayed(&target, snapshot, &log);
    }

    #[test]
    fn skip_that_another_account_brings_along_is_replayed() {
        let (mut source, mut target) = (World::empty(), World::new());
        let account = AccountId(ACCOUNT.0 + 1);
        let operation = AccountOperation::Account(AccountAdminOperation::Create {
            mailboxes: Vec::new(),
            quota: QuotaLimit::default(),
        });
        let op = source.op();
        source.apply(&ShardCommand::Account(AccountCommand { account, op, operation }));
        source.apply(&ShardCommand::SkipNumbers);
        let token = MoveFencingToken { move_id: 1, takeover: 0 };
        let step = |step| {
            let cursor = Vec::new();
            ShardCommand::MoveAccount(AccountMoveCommand { account, token, step, cursor })
        };
        source.apply(&step(AccountMoveStep::StartCopyRound { round: 1, noted_from: 1 }));
        let fenced = source.apply(&step(AccountMoveStep::Fence));
        let crate::ShardReply::Move(Ok(AccountMoveReply::Fenced { record })) = fenced else {
            panic!("the account was not fenced");
        };
        let query =
            crate::ShardQuery::MovedKeyValues { account, by: token, round: None, after: None };
        let ShardAnswer::MovedKeyValues { pairs, next: None } = source.ask(&query) else {
            panic!("expected a single page of pairs");
        };

        let (mut snapshots, mut log) = (Vec::new(), Vec::new());
        for command in [
            step(AccountMoveStep::Begin),
            step(AccountMoveStep::Install(pairs)),
            step(AccountMoveStep::Complete { record }),
            step(AccountMoveStep::Open),
            ShardCommand::Deliver(target.delivery(7)),
        ] {
            snapshots.push(target.store.snapshot());
            target.apply(&command);
            log.push((target.now, command));
        }
        assert_eq!(target.uids(INBOX), (1 + crate::limits::SKIPPED_UIDS).to_string());
        for (first, snapshot) in snapshots.into_iter().enumerate() {
            assert_replayed(&target, snapshot, &log[first..]);
        }
    }

    /// Checks that the account's commands lead from the snapshot to its inbox as it is. Returns how many concern it.
    fn assert_replayed(
        world: &World,
        snapshot: MemorySnapshot,
        log: &[(i64, ShardCommand)],
    ) -> usize {
        let mut replay = AccountReplay::new(ACCOUNT);
        let concerning = log.iter().filter(|(_, command)| replay.note(command)).count();
        let base = WithoutCleanup(snapshot);
        let mut view = WriteOverlay::new(&base as &dyn ReadView);
        begin_partial_replay(&mut view).unwrap();
        for (time_ms, command) in log {
            if let Some(selected) = replay.select(command, &command.encode()) {
                ShardStateMachine.apply(&mut view, *time_ms, &selected).unwrap();
            }
        }
        let entries = |view: &dyn ReadView| {
            let query = crate::ShardQuery::Index {
                account: ACCOUNT,
                mailbox: INBOX,
                uids: set("1:4294967295"),
                limit: 100,
            };
            crate::execute_query(view, world.now, &query).unwrap()
        };
        assert_eq!(entries(&view), entries(&world.store.snapshot()));
        concerning
    }
}
