//! Trace steps for a recipient: the actions of its scripts, and the mailbox that stored its copy.

use mailrook_store_api::{StoreError, shard::DeliveryOutcome};
use mailrook_trace::note_for;

use crate::{delivery::Attempt, plan::Plan};

impl Attempt<'_> {
    /// Notes the final outcome for this recipient.
    pub(crate) fn trace(&self, plan: Option<&Plan>, outcome: &Result<DeliveryOutcome, StoreError>) {
        let owner = self.recipient.owner;
        match outcome {
            Ok(DeliveryOutcome::Delivered(_)) => {
                for failure in plan.iter().flat_map(|plan| &plan.failures) {
                    let (script, error) = (&failure.script, &failure.error);
                    note_for("sieve", owner, format_args!("{script} failed: {error}"));
                }
                if let Some(actions) = plan.and_then(Plan::summary) {
                    note_for("sieve", owner, actions);
                }
                if plan.is_none_or(Plan::keeps) {
                    self.trace_kept_copy();
                }
            }
            Ok(DeliveryOutcome::Duplicate(_)) => {
                note_for("duplicate", owner, "an earlier transmission was delivered");
            }
            Ok(DeliveryOutcome::Refused(refusal)) => match plan.and_then(Plan::summary) {
                Some(actions) => note_for(
                    "not stored",
                    owner,
                    format_args!("{refusal}; Sieve: {actions}"),
                ),
                None => note_for("not stored", owner, refusal),
            },
            Err(error) => note_for("not confirmed", owner, error),
        }
    }

    fn trace_kept_copy(&self) {
        let owner = self.recipient.owner;
        // A session also stores the DSN for its own message.
        let what = match self.mail.log_id.ends_with("-r") {
            true => "the DSN, in",
            false => "in",
        };
        match self.copy.mailbox.as_ref().filter(|name| !name.is_inbox()) {
            None => note_for("stored", owner, format_args!("{what} INBOX")),
            Some(junk) if self.recipient.is_junk => {
                note_for("stored", owner, format_args!("{what} {junk}"));
            }
            Some(name) => {
                let otherwise = "or in INBOX if there is no such mailbox";
                note_for("stored", owner, format_args!("{what} {name}, {otherwise}"));
            }
        }
    }
}
