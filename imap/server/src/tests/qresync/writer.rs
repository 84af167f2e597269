//! Writer that changes INBOX between any two store calls of a session, and makes some of them fail.

use std::sync::atomic::{AtomicI64, Ordering};

use mailrook_store_api::{
    AccountWatch, Mailstore, OperationTracker, Readback, StoreError,
    shard::{
        AccountOperation, AccountOperationReply, CommandRefusal, MailboxRef, ShardAnswer,
        ShardQuery,
    },
};
use mailrook_store_memory::MemoryCluster;
use mailrook_types::{
    AccountId, FlagUpdate, Flags, MailboxId, MailboxName, ModSeq, SystemFlags, UidSet,
};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::client::Random;

pub(crate) struct ConcurrentWriter {
    twin: MemoryCluster,
    random: Mutex<Random>,
    turns_left: AtomicI64,
    /// True to answer readbacks, like a leader on another node from feature level 15 on.
    reads_back: bool,
    /// Source of watches that never signal, like those of a lagging follower.
    lagging: Option<watch::Sender<Option<ModSeq>>>,
}

impl ConcurrentWriter {
    /// Creates a paused writer. The seed's lowest bits turn on readbacks and lag.
    pub(super) fn new(twin: MemoryCluster, seed: u64) -> ConcurrentWriter {
        ConcurrentWriter {
            twin,
            random: Mutex::new(Random(!seed)),
            turns_left: AtomicI64::new(0),
            reads_back: seed & 1 != 0,
            lagging: (seed & 2 != 0).then(|| watch::channel(None).0),
        }
    }

    pub(super) fn allow_turns(&self, turns: i64) {
        self.turns_left.store(turns, Ordering::SeqCst);
    }

    pub(crate) fn lagging_watch(&self) -> Option<AccountWatch> {
        Some(AccountWatch::new(self.lagging.as_ref()?.subscribe()))
    }

    pub(crate) async fn query(
        &self,
        account: AccountId,
        query: ShardQuery,
    ) -> Result<ShardAnswer, StoreError> {
        self.take_turn(account).await?;
        Mailstore::query(&self.twin, account, query).await
    }

    pub(crate) async fn execute(
        &self,
        sequence: &mut OperationTracker,
        account: AccountId,
        change: AccountOperation,
        readback: &mut Readback,
    ) -> Result<Result<AccountOperationReply, CommandRefusal>, StoreError> {
        self.take_turn(account).await?;
        let reply = self.twin.execute_operation(sequence, account, change).await;
        if self.reads_back {
            for query in readback.queries.clone() {
                readback.answers.push(self.query(account, query).await?);
            }
        }
        reply
    }

    async fn take_turn(&self, account: AccountId) -> Result<(), StoreError> {
        if self.turns_left.fetch_sub(1, Ordering::SeqCst) <= 0 {
            return Ok(());
        }
        let roll = self.random.lock().below(16);
        let changes = match roll {
            0 => return Err(StoreError::Unavailable("failover".to_owned())),
            // More than a page.
            1 => 12,
            2..8 => 2,
            _ => return Ok(()),
        };
        let store: &dyn Mailstore = &self.twin;
        let inbox = MailboxRef::Name(MailboxName::inbox());
        let mailbox = store.status(account, inbox).await?.unwrap().id;
        let mut sequence = store.open_operation_sequence().await?;
        for _ in 0..changes {
            let all = store.uids(account, mailbox).await?.unwrap();
            let change = self.random_change(mailbox, &all, changes + 3);
            // The mailbox may be empty.
            let _ = store.execute_operation(&mut sequence, account, change).await?;
        }
        Ok(())
    }

    fn random_change(&self, mailbox: MailboxId, all: &UidSet, among: usize) -> AccountOperation {
        let mut random = self.random.lock();
        let uids: UidSet = all.iter().skip(random.below(among)).take(2).collect();
        match random.below(6) {
            0 | 1 if all.len() > 14 => AccountOperation::Remove { mailbox, uids },
            0..3 => AccountOperation::Copy {
                mailbox,
                uids,
                to: MailboxRef::Id(mailbox),
                remove_originals: false,
            },
            _ => AccountOperation::StoreFlags {
                mailbox,
                uids,
                unchanged_since: None,
                update: random.pick(&[FlagUpdate::Add, FlagUpdate::Remove]),
                flags: Flags::system(random.pick(&[SystemFlags::SEEN, SystemFlags::ANSWERED])),
            },
        }
    }
}
