//! `fileinto :create` in or below a mailbox with a default name, such as `Archive/2026`.
//!
//! A mailbox that a delivery creates gets no special use by its name. The first attempt therefore
//! lets the shard report such a mailbox as missing, and it is then created as a client would.

use mailrook_store_api::{
    MailstoreCalls, OperationTracker, PreparedActions,
    shard::{Filing, NewMailbox, account_operation},
};
use mailrook_types::MailboxName;

use super::{Attempt, Knowledge};
use crate::plan::Plan;

impl Knowledge {
    /// Returns the plan's actions for this attempt.
    pub(super) fn actions_to_send(&self, plan: &Plan) -> PreparedActions {
        let mut actions = plan.actions.clone();
        for filing in &mut actions.filings {
            if !self.has_created_defaults && under_default_name(filing).is_some() {
                filing.create = false;
            }
        }
        actions
    }
}

impl Attempt<'_> {
    /// Creates the mailboxes that the shard has missed because of [`Knowledge::actions_to_send`].
    pub(super) async fn create_defaults(
        &self,
        sequence: &mut OperationTracker,
        knowledge: &mut Knowledge,
        plan: &Plan,
    ) {
        if knowledge.has_created_defaults {
            return;
        }
        for filing in &plan.actions.filings {
            let missing = &mut knowledge.missing_mailboxes;
            let Some(name) = under_default_name(filing).and_then(|name| missing.take(name)) else {
                continue;
            };
            knowledge.has_created_defaults = true;
            let new = NewMailbox { name, special_use: filing.special_use, subscribed: true };
            let (mailstore, account) = (&self.service.dependencies.mailstore, self.copy.account);
            let create = account_operation::create_mailbox(new);
            // After a failure, the next attempt creates the mailbox itself, or reports it.
            let _ = mailstore.write_account(sequence, account, create).await;
        }
    }
}

/// Returns the mailbox that a filing may create, if its top level is a default name.
fn under_default_name(filing: &Filing) -> Option<&MailboxName> {
    filing.mailbox.as_ref().filter(|name| filing.create && name.top_level().default_use().is_some())
}
