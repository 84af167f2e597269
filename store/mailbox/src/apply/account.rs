//! Creation and removal of accounts, and their quota (RFC 9208).

use std::collections::BTreeSet;

use mailrook_types::{MailboxName, SpecialUse};

use crate::{
    AccountAdminOperation, AccountOperationReply, CommandRefusal, NewMailbox, QuotaLimit, emails,
    kept,
    limits::{MAILBOXES_MAX, SUBSCRIPTIONS_MAX},
    mailbox_edit::MailboxEdit,
    mailbox_names, purge,
    record::AccountStatus,
    sieve_records,
    transaction::{AccountEdit, HandlerResult},
};

pub(crate) fn apply(
    account: &mut AccountEdit<'_>,
    change: &AccountAdminOperation,
) -> HandlerResult<AccountOperationReply> {
    match change {
        _ if change.creates() && account.record.is_live() => {}
        AccountAdminOperation::Create { mailboxes, quota } => create(account, mailboxes, *quota)?,
        AccountAdminOperation::CreateWithRetention { mailboxes, quota, retention } => {
            create(account, mailboxes, *quota)?;
            super::retention::set(account, *retention);
        }
        AccountAdminOperation::Delete => delete(account)?,
        AccountAdminOperation::SetQuota(limit) => account.record.limit = *limit,
    }
    Ok(AccountOperationReply::Done)
}

fn create(
    account: &mut AccountEdit<'_>,
    mailboxes: &[NewMailbox],
    quota: QuotaLimit,
) -> HandlerResult<()> {
    let plan = plan_mailboxes(mailboxes)?;
    mailbox_names::require_room(account, plan.len())?;
    account.record.status = AccountStatus::Live;
    account.record.limit = quota;
    for new in &plan {
        mailbox_names::create(account, &new.name, new.special_use);
        if new.subscribed {
            mailbox_names::subscribe(account, &new.name)?;
        }
    }
    Ok(())
}

/// Lists the mailboxes to create, with INBOX and all missing parents.
fn plan_mailboxes(mailboxes: &[NewMailbox]) -> HandlerResult<Vec<NewMailbox>> {
    let mut names: BTreeSet<&MailboxName> = BTreeSet::new();
    let mut uses: BTreeSet<SpecialUse> = BTreeSet::new();
    for new in mailboxes {
        if !names.insert(&new.name) {
            return Err(CommandRefusal::MailboxExists.into());
        }
        if new.special_use.is_some_and(|special_use| !uses.insert(special_use)) {
            return Err(CommandRefusal::SpecialUseTaken.into());
        }
    }
    let mut missing: BTreeSet<MailboxName> = BTreeSet::new();
    for name in std::iter::once(&MailboxName::inbox()).chain(names.iter().copied()) {
        let mut level = Some(name.clone());
        while let Some(name) = level {
            level = name.parent();
            if !names.contains(&name) {
                missing.insert(name);
            }
        }
        if names.len() + missing.len() > MAILBOXES_MAX.min(SUBSCRIPTIONS_MAX) as usize {
            return Err(
                CommandRefusal::Limit(format!("{MAILBOXES_MAX} mailboxes in an account")).into()
            );
        }
    }
    let unnamed =
        missing.into_iter().map(|name| NewMailbox { name, special_use: None, subscribed: false });
    let mut all: Vec<_> = mailboxes.iter().cloned().chain(unnamed).collect();
    // INBOX comes first, so that it gets the first ID of the account.
    all.sort_by(|a, b| (!a.name.is_inbox(), &a.name).cmp(&(!b.name.is_inbox(), &b.name)));
    Ok(all)
}

/// Deletes the mailboxes. The account's own record stays as a tombstone.
fn delete(account: &mut AccountEdit<'_>) -> HandlerResult<()> {
    emails::delete_history(account)?;
    kept::delete_all(account)?;
    for (name, id) in mailbox_names::all(account.view.as_read_view(), account.id)? {
        let mailbox = MailboxEdit::open(account, id)?;
        mailbox_names::delete(account, &name, mailbox)?;
    }
    for name in mailbox_names::subscriptions(account.view.as_read_view(), account.id, "")? {
        mailbox_names::unsubscribe(account, &name)?;
    }
    purge::queue_account_records(account)?;
    sieve_records::delete_all(account)?;
    account.modseq();
    account.record.status = AccountStatus::Removed;
    account.record.limit = QuotaLimit::default();
    Ok(())
}

#[cfg(test)]
mod tests {
    use mailrook_types::AccountId;

    use crate::{
        AccountAdminOperation, AccountCommand, AccountOperation, AccountOperationReply,
        CommandRefusal, NewMailbox, QuotaLimit, ShardAnswer, ShardCommand, ShardQuery, ShardReply,
        testing::*,
    };

    const DELETE: AccountOperation = AccountOperation::Account(AccountAdminOperation::Delete);

    fn create() -> AccountOperation {
        let mailboxes = vec![NewMailbox { name: name("a/b"), special_use: None, subscribed: true }];
        AccountOperation::Account(AccountAdminOperation::Create {
            mailboxes,
            quota: QuotaLimit::default(),
        })
    }

    #[test]
    fn what_was_removed_does_not_return() {
        let mut world = World::new();
        world.append(3);
        let (op, create_op) = (world.op(), world.op());
        assert_eq!(world.change_as(op, DELETE), Ok(AccountOperationReply::Done));
        assert_eq!(world.change_as(op, DELETE), Ok(AccountOperationReply::Done));
        assert_eq!(world.change(DELETE), Ok(AccountOperationReply::Done), "as asked");
        let gone = ShardAnswer::NoSuchAccount;
        assert_eq!(world.ask(&ShardQuery::Quota { account: ACCOUNT }), gone);
        // Nor long afterwards, when everything else has expired.
        for days in [0, 1, 400] {
            world.now += days * 86_400_000;
            for _ in 0..3 {
                world.apply(&ShardCommand::Tick);
            }
            assert_eq!(world.change(create()), Err(CommandRefusal::NoSuchAccount));
            let said_before = world.change_as(create_op, create());
            assert!(said_before.is_err(), "{said_before:?}");
            assert_eq!(world.ask(&ShardQuery::Quota { account: ACCOUNT }), gone);
        }
        assert_eq!(world.pairs(), 2, "the mark, and how far the sweep has come");
    }

    /// The removal may arrive before the command that creates the account.
    #[test]
    fn a_removal_comes_before_the_creation() {
        let mut world = World::new();
        let account = AccountId(7);
        let mut to_account = |change: AccountOperation| {
            let op = world.op();
            match world.apply(&ShardCommand::Account(AccountCommand {
                account,
                op,
                operation: change,
            })) {
                ShardReply::Account(reply) => reply,
                other => panic!("not an account's reply: {other:?}"),
            }
        };
        assert_eq!(to_account(DELETE), Ok(AccountOperationReply::Done));
        assert_eq!(to_account(create()), Err(CommandRefusal::NoSuchAccount));
        assert_eq!(to_account(DELETE), Ok(AccountOperationReply::Done));
        let quota =
            AccountOperation::Account(AccountAdminOperation::SetQuota(QuotaLimit::default()));
        assert_eq!(to_account(quota), Err(CommandRefusal::NoSuchAccount));
        assert_eq!(world.ask(&ShardQuery::Quota { account }), ShardAnswer::NoSuchAccount);
    }

    #[test]
    fn one_that_is_there_is_left_as_it_is() {
        let mut world = World::new();
        world.append(1);
        let create =
            AccountAdminOperation::Create { mailboxes: Vec::new(), quota: QuotaLimit::default() };
        assert_eq!(
            world.change(AccountOperation::Account(create)),
            Ok(AccountOperationReply::Done)
        );
        assert_eq!(world.uids(INBOX), "1");
    }
}
