//! Execution of maildrop lock commands and of POP3's QUIT (RFC 1939 §4, §6).

use mailrook_kv::{KeySpace, KvError};
use mailrook_types::{MailboxId, UidSet};

use crate::{
    AccountOperationReply, CommandRefusal, MaildropLockAction, MaildropLockCommand,
    MaildropLockHolder, MaildropLockReply,
    apply::expunge,
    key::{self, ExpiringEntry},
    maildrop_lock::MaildropClaim,
    record::{MaildropLockRecord, PRESENT},
    transaction::{AccountEdit, HandlerResult, ShardTransaction},
};

pub(crate) fn apply(
    tx: &mut ShardTransaction<'_>,
    command: &MaildropLockCommand,
) -> HandlerResult<MaildropLockReply> {
    let account = tx.account(command.account)?;
    let mut account = account.ok_or(CommandRefusal::NoSuchAccount)?;
    if account.record.is_moved_or_moving() {
        return Err(CommandRefusal::AccountNotHere.into());
    }
    if !account.record.is_live() {
        return Err(CommandRefusal::NoSuchAccount.into());
    }
    let lock = StoredMaildropLock::read(&account)?;
    let reply = match command.step {
        MaildropLockAction::Take { lease_ms } => lock.take(&mut account, command.holder, lease_ms),
        MaildropLockAction::Renew { lease_ms } => {
            lock.renew(&mut account, command.holder, lease_ms)?
        }
        MaildropLockAction::Release => {
            if lock.is_held_by(command.holder) {
                lock.remove(&mut account);
            }
            MaildropLockReply::Done
        }
    };
    account.commit();
    Ok(reply)
}

/// Executes QUIT: expunges messages regardless of their flags, and releases the lock. Does neither
/// if the session has lost the lock.
pub(crate) fn close(
    account: &mut AccountEdit<'_>,
    holder: MaildropLockHolder,
    mailbox: MailboxId,
    uids: &UidSet,
) -> HandlerResult<AccountOperationReply> {
    let lock = StoredMaildropLock::read(account)?;
    if !lock.is_held_by(holder) {
        return Err(CommandRefusal::MaildropLost.into());
    }
    let reply = expunge::expunge_any(account, mailbox, uids)?;
    lock.remove(account);
    Ok(reply)
}

/// An account's maildrop lock: the stored record, and the record that is still valid.
struct StoredMaildropLock {
    /// Stored key and record.
    stored: Option<(Vec<u8>, MaildropLockRecord)>,
    /// The lock record, unless it has expired.
    known: Option<MaildropLockRecord>,
}

impl StoredMaildropLock {
    fn read(account: &AccountEdit<'_>) -> Result<StoredMaildropLock, KvError> {
        let stored = match account.get(&key::maildrop(account.id))? {
            Some(bytes) => {
                let record = MaildropLockRecord::decode(&bytes)?;
                Some((bytes, record))
            }
            None => None,
        };
        let record = stored.as_ref().map(|(_, record)| *record);
        let known = record.filter(|record| !record.has_expired(account.now));
        Ok(StoredMaildropLock { stored, known })
    }

    fn is_held_by(&self, holder: MaildropLockHolder) -> bool {
        self.known.is_some_and(|known| known.holder == holder)
    }

    fn take(
        self,
        account: &mut AccountEdit<'_>,
        holder: MaildropLockHolder,
        lease_ms: u32,
    ) -> MaildropLockReply {
        let now = account.now;
        match self.known {
            // This is a retry by the current holder.
            Some(mut known) if known.holder == holder => {
                known.renew(now, lease_ms);
                self.put(account, known);
            }
            None => self.put(account, MaildropLockRecord::new(holder, now, lease_ms)),
            Some(mut known) => {
                let is_bounded = known.limit_lease(now, lease_ms);
                match known.claim(holder, now) {
                    MaildropClaim::Granted => {
                        self.put(account, MaildropLockRecord::new(holder, now, lease_ms))
                    }
                    MaildropClaim::InUse => {
                        // Store the shortened lease, so that it counts down from now.
                        if is_bounded {
                            self.put(account, known);
                        }
                        return MaildropLockReply::InUse;
                    }
                    MaildropClaim::TakeoverRequested => {
                        known.takeover_requested_ms = Some(now);
                        self.put(account, known);
                        return MaildropLockReply::InUse;
                    }
                }
            }
        }
        MaildropLockReply::Done
    }

    fn renew(
        self,
        account: &mut AccountEdit<'_>,
        holder: MaildropLockHolder,
        lease_ms: u32,
    ) -> Result<MaildropLockReply, CommandRefusal> {
        match self.known {
            Some(mut known) if known.holder == holder => {
                known.renew(account.now, lease_ms);
                self.put(account, known);
                Ok(MaildropLockReply::Done)
            }
            _ => Err(CommandRefusal::MaildropLost),
        }
    }

    fn put(&self, account: &mut AccountEdit<'_>, mut record: MaildropLockRecord) {
        match &self.stored {
            // The expiry queue entry is moved only when it is due.
            Some((_, stored)) => record.queued_ms = stored.queued_ms,
            None => {
                let queue_key = key::expiry(record.queued_ms, &ExpiringEntry::Maildrop(account.id));
                account.view.put(KeySpace::Index, queue_key, PRESENT.to_vec());
            }
        }
        let old = self.stored.as_ref().map(|(bytes, _)| &**bytes);
        account.put(key::maildrop(account.id), old, record.encode());
    }

    fn remove(self, account: &mut AccountEdit<'_>) {
        let Some((bytes, record)) = self.stored else {
            return;
        };
        let queue_key = key::expiry(record.queued_ms, &ExpiringEntry::Maildrop(account.id));
        account.view.delete(KeySpace::Index, queue_key);
        account.delete(key::maildrop(account.id), &bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{AccountOperation, ShardCommand, limits::*, testing::*};

    const LEASE_MS: u32 = 30_000;
    const TAKE: MaildropLockAction = MaildropLockAction::Take { lease_ms: LEASE_MS };
    const RENEW: MaildropLockAction = MaildropLockAction::Renew { lease_ms: LEASE_MS };
    const DONE: Result<MaildropLockReply, CommandRefusal> = Ok(MaildropLockReply::Done);
    const IN_USE: Result<MaildropLockReply, CommandRefusal> = Ok(MaildropLockReply::InUse);
    const LOST: Result<MaildropLockReply, CommandRefusal> = Err(CommandRefusal::MaildropLost);

    fn quit(holder: MaildropLockHolder, uids: &str) -> AccountOperation {
        AccountOperation::CloseMaildrop { holder, mailbox: INBOX, uids: set(uids) }
    }

    #[test]
    fn one_session_at_a_time_and_the_next_at_once() {
        let mut world = World::new();
        let (one, two) = (holder(1, 1), holder(2, 1));
        assert_eq!(world.maildrop(one, TAKE), DONE);
        assert_eq!(world.maildrop(one, TAKE), DONE, "said again");
        assert_eq!(world.maildrop(two, TAKE), IN_USE);
        // A session cannot release the lock of another.
        assert_eq!(world.maildrop(two, MaildropLockAction::Release), DONE);
        assert_eq!(world.maildrop(two, TAKE), IN_USE);
        assert_eq!(world.maildrop(one, MaildropLockAction::Release), DONE);
        assert_eq!(world.maildrop(two, TAKE), DONE);
        assert_eq!(world.maildrop(one, RENEW), LOST);
    }

    #[test]
    fn a_session_that_ended_without_a_word_is_taken_over_from() {
        let mut world = World::new();
        let (one, two) = (holder(1, 1), holder(2, 1));
        world.maildrop(one, TAKE).unwrap();
        world.now += i64::from(LEASE_MS) - 10;
        assert_eq!(world.maildrop(two, TAKE), IN_USE);
        world.now += 10;
        assert_eq!(world.maildrop(two, TAKE), IN_USE, "notice is given");
        world.now += millis(MAILDROP_TAKEOVER_DELAY) - 10;
        assert_eq!(world.maildrop(two, TAKE), IN_USE, "the notice is not over");
        world.now += 10;
        assert_eq!(world.maildrop(two, TAKE), DONE);
        assert_eq!(world.maildrop(one, RENEW), LOST);
    }

    /// Log time went on while the shard had no leader, and the first to ask is not the holder.
    #[test]
    fn a_session_that_could_not_renew_keeps_what_nobody_took() {
        let mut world = World::new();
        let (one, two) = (holder(1, 1), holder(2, 1));
        world.maildrop(one, TAKE).unwrap();
        world.now += 10 * i64::from(LEASE_MS);
        assert_eq!(world.maildrop(two, TAKE), IN_USE);
        assert_eq!(world.maildrop(one, RENEW), DONE);
        world.now += millis(MAILDROP_TAKEOVER_DELAY);
        assert_eq!(world.maildrop(two, TAKE), IN_USE, "the notice is taken back");
        assert_eq!(world.maildrop(one, RENEW), DONE);
        // It lasts as long as it may matter, whether expired entries are removed or not.
        world.now += i64::from(LEASE_MS) + millis(MAILDROP_LOCK_RETENTION) - 100;
        world.apply(&ShardCommand::Tick);
        assert_eq!(world.maildrop(one, RENEW), DONE);
        world.now += i64::from(LEASE_MS) + millis(MAILDROP_LOCK_RETENTION);
        assert_eq!(world.maildrop(one, RENEW), LOST);
        assert_eq!(world.maildrop(two, TAKE), DONE);
    }

    /// The log time at which the lease was written was far ahead of the current one.
    #[test]
    fn a_lease_far_in_the_future_runs_out_like_another() {
        let mut world = World::new();
        let (one, two) = (holder(1, 1), holder(2, 1));
        let before = world.now;
        world.now += 24 * 3_600_000;
        world.maildrop(one, TAKE).unwrap();
        world.now += i64::from(LEASE_MS);
        assert_eq!(world.maildrop(two, TAKE), IN_USE, "notice, of then");
        world.now = before;
        assert_eq!(world.maildrop(two, TAKE), IN_USE);
        world.now += i64::from(LEASE_MS) - 10;
        assert_eq!(world.maildrop(two, TAKE), IN_USE, "a lease from the first question on");
        world.now += 10;
        assert_eq!(world.maildrop(two, TAKE), IN_USE, "notice is given anew");
        // A live holder keeps the lock.
        assert_eq!(world.maildrop(one, RENEW), DONE);
        world.now += i64::from(LEASE_MS);
        assert_eq!(world.maildrop(two, TAKE), IN_USE);
        world.now += millis(MAILDROP_TAKEOVER_DELAY);
        assert_eq!(world.maildrop(two, TAKE), DONE);
        assert_eq!(world.maildrop(one, RENEW), LOST);
    }

    /// Log time may jump over a lease at any moment, another session may ask at any moment, and a
    /// renewal may find its leader dead.
    #[test]
    fn a_holder_that_renews_keeps_its_lock_whenever_time_jumps() {
        const STEP_MS: i64 = 250;
        let every = millis(MAILDROP_RENEWAL_INTERVAL);
        for jump_at in (0..2 * every).step_by(STEP_MS as usize) {
            for late in [0, 4_900] {
                let mut world = World::new();
                let (one, two) = (holder(1, 1), holder(2, 1));
                world.maildrop(one, TAKE).unwrap();
                let mut next = every;
                for at in (0..30_000).step_by(STEP_MS as usize) {
                    if at == jump_at {
                        world.now += i64::from(LEASE_MS) + 60_000;
                        // The next renewal arrives late.
                        next += late;
                    }
                    // The waiting session asks first.
                    assert_eq!(world.maildrop(two, TAKE), IN_USE, "{jump_at} {late} {at}");
                    if at >= next {
                        assert_eq!(world.maildrop(one, RENEW), DONE, "{jump_at} {late} {at}");
                        next = at + every;
                    }
                    world.now += STEP_MS;
                }
            }
        }
    }

    #[test]
    fn quit_removes_and_gives_back_in_one_step_once() {
        let mut world = World::new();
        world.append(3);
        let (one, two) = (holder(1, 1), holder(2, 1));
        world.maildrop(one, TAKE).unwrap();
        let op = world.op();
        let first = world.change_as(op, quit(one, "1"));
        assert!(first.is_ok(), "{first:?}");
        assert_eq!(world.maildrop(two, TAKE), DONE, "it was given back");
        // The repeated command returns the cached reply.
        assert_eq!(world.change_as(op, quit(one, "1")), first);
        assert_eq!(world.change(quit(one, "2")), Err(CommandRefusal::MaildropLost));
        assert_eq!(world.uids(INBOX), "2:3");
        assert_eq!(world.maildrop(two, RENEW), DONE);
    }

    #[test]
    fn who_was_taken_over_from_removes_nothing() {
        let mut world = World::new();
        world.append(3);
        let (one, two) = (holder(1, 1), holder(2, 1));
        world.maildrop(one, TAKE).unwrap();
        world.now += i64::from(LEASE_MS);
        world.maildrop(two, TAKE).unwrap();
        world.now += millis(MAILDROP_TAKEOVER_DELAY);
        assert_eq!(world.maildrop(two, TAKE), DONE);
        assert_eq!(world.change(quit(one, "1:3")), Err(CommandRefusal::MaildropLost));
        // Nor after the other session has released it.
        world.maildrop(two, MaildropLockAction::Release).unwrap();
        assert_eq!(world.change(quit(one, "1:3")), Err(CommandRefusal::MaildropLost));
        assert_eq!(world.uids(INBOX), "1:3");
    }

    #[test]
    fn a_quit_that_is_refused_for_its_mailbox_leaves_the_lock() {
        let mut world = World::new();
        let (one, two) = (holder(1, 1), holder(2, 1));
        world.maildrop(one, TAKE).unwrap();
        let elsewhere =
            AccountOperation::CloseMaildrop { holder: one, mailbox: MailboxId(99), uids: set("1") };
        assert_eq!(world.change(elsewhere), Err(CommandRefusal::NoSuchMailbox));
        assert_eq!(world.maildrop(two, TAKE), IN_USE);
    }

    #[test]
    fn a_process_has_one_session_the_last() {
        let mut world = World::new();
        let (first, second) = (holder(1, 1), holder(1, 2));
        world.maildrop(first, TAKE).unwrap();
        assert_eq!(world.maildrop(second, TAKE), DONE);
        // This request was delayed for long.
        assert_eq!(world.maildrop(first, TAKE), IN_USE);
        assert_eq!(world.maildrop(first, RENEW), LOST);
        assert_eq!(world.maildrop(first, MaildropLockAction::Release), DONE);
        assert_eq!(world.maildrop(second, RENEW), DONE);
    }

    #[test]
    fn a_lock_is_forgotten_and_leaves_nothing() {
        let mut world = World::new();
        let before = world.pairs();
        world.maildrop(holder(1, 1), TAKE).unwrap();
        world.maildrop(holder(1, 1), MaildropLockAction::Release).unwrap();
        assert_eq!(world.pairs(), before);
        let forever = MaildropLockAction::Take { lease_ms: u32::MAX };
        world.maildrop(holder(1, 1), forever).unwrap();
        world.now += millis(MAILDROP_LEASE_MAX) + millis(MAILDROP_LOCK_RETENTION);
        world.apply(&ShardCommand::Tick);
        assert_eq!(world.pairs(), before);
    }

    #[test]
    fn there_is_none_without_an_account() {
        let mut world = World::empty();
        let missing = Err(CommandRefusal::NoSuchAccount);
        assert_eq!(world.maildrop(holder(1, 1), TAKE), missing);
        let mut world = World::new();
        world.change(AccountOperation::Account(crate::AccountAdminOperation::Delete)).unwrap();
        assert_eq!(world.maildrop(holder(1, 1), TAKE), missing);
    }
}
