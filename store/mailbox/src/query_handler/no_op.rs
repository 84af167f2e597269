//! Detection of operations that would change nothing, so that a read can answer them.

use std::ops::ControlFlow;

use mailrook_kv::ReadView;
use mailrook_types::{AccountId, FlagUpdate, MailboxId, ModSeq, SystemFlags, UidSet};

use super::{open_mailbox, require_account, shard_skips};
use crate::{
    AccountOperation, AccountOperationReply, StoreFlagsResult,
    mailbox_reader::MailboxReader,
    uid_bitmap::{UidSetBlocks, block_of},
};

/// Check for whether an operation would change nothing. It costs at most four lookups.
#[derive(Clone, Copy, Debug)]
pub struct NoOpCheck<'a> {
    mailbox: MailboxId,
    condition: Condition<'a>,
}

/// State in which the operation changes nothing.
#[derive(Clone, Copy, Debug)]
enum Condition<'a> {
    NoneDeleted,
    /// With UNCHANGEDSINCE, the whole mailbox must also be unchanged since that MODSEQ.
    HaveFlags(FlagCondition<'a>, Option<ModSeq>),
}

/// The messages `uids`, all in `block`, have the flags in `with` and none in `without`.
#[derive(Clone, Copy, Debug)]
struct FlagCondition<'a> {
    uids: &'a UidSet,
    block: u32,
    with: SystemFlags,
    without: SystemFlags,
}

impl<'a> NoOpCheck<'a> {
    /// Returns the check for an expunge, or for adding or removing system flags within one block of
    /// UIDs; `None` for other operations.
    pub fn new(operation: &'a AccountOperation) -> Option<NoOpCheck<'a>> {
        let (mailbox, condition) = match operation {
            AccountOperation::Expunge { mailbox, .. } => (*mailbox, Condition::NoneDeleted),
            AccountOperation::StoreFlags { mailbox, uids, unchanged_since, update, flags }
            | AccountOperation::StoreFlagsWithUndelete {
                mailbox,
                uids,
                unchanged_since,
                update,
                flags,
            } if flags.keywords.is_empty() => {
                let condition = FlagCondition::new(uids, *update, flags.system)?;
                (*mailbox, Condition::HaveFlags(condition, *unchanged_since))
            }
            _ => return None,
        };
        Some(NoOpCheck { mailbox, condition })
    }

    /// Returns the reply that the state machine would give in this state. Returns `None` if the
    /// operation may change something, be refused or fail: it must then be proposed.
    pub fn reply(&self, view: &dyn ReadView, account: AccountId) -> Option<AccountOperationReply> {
        let (source, mut record) = open_mailbox(view, account, self.mailbox).ok()?;
        let holds = match self.condition {
            Condition::NoneDeleted => record.deleted == 0,
            Condition::HaveFlags(condition, since) => {
                since.is_none_or(|since| record.highest_modseq <= since) && condition.holds(&source)
            }
        };
        if !holds || require_account(view, account).ok()?.adoption.is_exclusive() {
            return None;
        }
        record.apply_skips(shard_skips(view).ok()?);
        let modseq = record.highest_modseq;
        Some(match self.condition {
            Condition::NoneDeleted => {
                AccountOperationReply::Expunged { uids: UidSet::new(), modseq }
            }
            Condition::HaveFlags(..) => AccountOperationReply::FlagsStored(StoreFlagsResult {
                changed: UidSet::new(),
                modified: UidSet::new(),
                modseq,
            }),
        })
    }
}

impl<'a> FlagCondition<'a> {
    fn new(uids: &'a UidSet, update: FlagUpdate, flags: SystemFlags) -> Option<FlagCondition<'a>> {
        let (with, without) = match update {
            FlagUpdate::Add => (flags, SystemFlags::NONE),
            FlagUpdate::Remove => (SystemFlags::NONE, flags),
            FlagUpdate::Replace => return None,
        };
        let [block, last] =
            [uids.first(), uids.last()].map(|uid| uid.map_or(0, |uid| block_of(uid.get())));
        (block == last).then_some(FlagCondition { uids, block, with, without })
    }

    fn holds(&self, source: &MailboxReader<'_>) -> bool {
        let wanted = UidSetBlocks::of(self.uids).block(self.block);
        let mut holds = true;
        let read = source.blocks(self.block, self.block, |_, stored| {
            let differing = stored.uids.minus(&stored.by_flags(self.with, self.without));
            holds = differing.and(&wanted).is_empty();
            ControlFlow::Break(())
        });
        holds && read.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use mailrook_kv::KvStore;
    use mailrook_types::{Flags, Keyword};

    use super::*;
    use crate::{AdoptionChange, AdoptionOperation, ShardCommand, testing::*};

    const EXPUNGE: AccountOperation = AccountOperation::Expunge { mailbox: INBOX, uids: None };

    /// Applies the operation, and returns true if the check predicted its reply.
    fn is_no_op(world: &mut World, operation: AccountOperation) -> bool {
        let check = NoOpCheck::new(&operation);
        let predicted = check.and_then(|check| check.reply(&world.store.snapshot(), ACCOUNT));
        let reply = world.change(operation);
        predicted.inspect(|predicted| assert_eq!(Ok(predicted), reply.as_ref())).is_some()
    }

    #[test]
    fn only_a_store_without_effect_is_a_no_op() {
        use FlagUpdate::{Add, Remove, Replace};
        let mut world = World::new();
        world.append(1030);
        let seen = Flags::system(SystemFlags::SEEN);
        let both = Flags::system(SystemFlags::SEEN | SystemFlags::DRAFT);
        let keyword = Flags { keywords: vec![Keyword::parse("k").unwrap()], ..Flags::default() };
        for (uids, update, flags, unchanged_since, expected) in [
            ("1:3", Remove, &seen, None, true),
            ("1:2", Add, &seen, None, false),
            ("1:2", Add, &seen, None, true),
            ("1:2", Add, &seen, Some(ModSeq(1)), false),
            ("1:2", Add, &seen, Some(ModSeq(10_000)), true),
            ("1:3", Add, &seen, None, false),
            ("1,1030", Add, &seen, None, false),
            ("1030:1040", Add, &seen, None, true),
            ("5000", Add, &seen, None, true),
            ("1", Add, &both, None, false),
            ("1", Replace, &seen, None, false),
            ("1", Remove, &both, None, false),
            ("1", Add, &keyword, None, false),
        ] {
            let store = AccountOperation::StoreFlags {
                mailbox: INBOX,
                uids: set(uids),
                unchanged_since,
                update,
                flags: flags.clone(),
            };
            assert_eq!(is_no_op(&mut world, store.clone()), expected, "{store:?}");
        }
    }

    #[test]
    fn an_expunge_is_a_no_op_unless_it_removes_mail_or_is_refused() {
        let mut world = World::new();
        world.append(2);
        world.flag("1", SystemFlags::DELETED);
        assert!(!is_no_op(&mut world, EXPUNGE));
        assert!(is_no_op(&mut world, EXPUNGE));
        world.apply(&ShardCommand::SkipNumbers);
        assert!(is_no_op(&mut world, EXPUNGE));
        let fence = AdoptionOperation {
            token: Some(1),
            change: AdoptionChange::Claim { is_exclusive: true },
        };
        world.change(AccountOperation::Adopt(fence)).unwrap();
        assert!(!is_no_op(&mut world, EXPUNGE));
    }
}
