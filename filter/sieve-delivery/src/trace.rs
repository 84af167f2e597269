//! Trace steps for a recipient: the actions of its scripts, and what became of its copy.

use std::{collections::BTreeSet, fmt::Display};

use mailrook_store_api::{
    StoreError,
    shard::{DeliveryOutcome, QueuedMessageOrigin},
};
use mailrook_trace::{StepCause, note_for};

use crate::{
    delivery::Attempt,
    plan::{Event, Plan},
};

impl Attempt<'_> {
    /// Notes the final outcome for this recipient.
    pub(crate) fn trace(&self, plan: Option<&Plan>, outcome: &Result<DeliveryOutcome, StoreError>) {
        let owner = self.recipient.owner;
        match outcome {
            Ok(DeliveryOutcome::Delivered(_)) => {
                for failure in plan.iter().flat_map(|plan| &plan.failures) {
                    let (script, error) = (&failure.script, &failure.error);
                    note_for("sieve", owner, format_args!("error in {script}: {error}"));
                }
                if let Some(actions) = plan.and_then(Plan::summary) {
                    note_for("sieve", owner, actions);
                }
                match plan {
                    Some(plan) => self.trace_copies(plan),
                    None => self.trace_kept_copy(),
                }
            }
            Ok(DeliveryOutcome::Duplicate(_)) => {
                note_for("duplicate", owner, "an earlier transmission was delivered");
            }
            Ok(DeliveryOutcome::Refused(refusal)) => match plan.and_then(Plan::summary) {
                Some(actions) => {
                    note_for("not stored", owner, format_args!("{refusal}; Sieve: {actions}"))
                }
                None => note_for("not stored", owner, refusal),
            },
            Err(error) => note_for("not confirmed", owner, error),
        }
    }

    /// Notes where the scripts stored and sent the message, or which of them dropped it.
    fn trace_copies(&self, plan: &Plan) {
        let owner = self.recipient.owner;
        let filings = &plan.actions.filings;
        if filings.iter().any(|filing| filing.mailbox.is_none()) {
            self.trace_kept_copy();
        }
        for filing in filings {
            match (&filing.mailbox, filing.special_use) {
                (None, _) => {}
                (Some(name), None) => self.note_stored(format_args!("in {name}")),
                (Some(name), Some(special_use)) => {
                    let preferred = special_use.attribute();
                    let text = format_args!("in the {preferred} mailbox, or else in {name}");
                    self.note_stored(text);
                }
            }
        }
        let sent = (plan.actions.outgoing.iter())
            .filter(|mail| mail.envelope.origin != QueuedMessageOrigin::Automatic)
            .flat_map(|mail| &mail.jobs)
            .filter(|job| job.hold.is_none())
            .flat_map(|job| &job.recipients)
            .map(|to| &to.address);
        let sent_before = plan.events.iter().filter_map(|event| match event {
            Event::RedirectedBefore(to) => Some(to),
            _ => None,
        });
        let targets: BTreeSet<_> = sent.chain(sent_before).collect();
        if !targets.is_empty() {
            let targets: Vec<String> = targets.iter().map(ToString::to_string).collect();
            note_for("forwarded", owner, targets.join(", "));
        }
        if let Some(detail) = &plan.hold_detail {
            note_for("held", owner, format_args!("undeliverable: {detail}"));
        } else if let Some(script) = &plan.dropped_by {
            note_for("discarded", owner, format_args!("by the Sieve script {script:?}"));
        }
    }

    /// Marks the steps of a DSN, because a session also stores the DSN for its own message.
    fn note_stored(&self, place: impl Display) {
        match self.mail.log_id.ends_with("-r") {
            true => {
                note_for("stored", self.recipient.owner, StepCause::Dsn.encode(&place.to_string()))
            }
            false => note_for("stored", self.recipient.owner, place),
        }
    }

    fn trace_kept_copy(&self) {
        match self.copy.mailbox.as_ref().filter(|name| !name.is_inbox()) {
            None => self.note_stored("in INBOX"),
            Some(junk) if self.recipient.is_junk => {
                self.note_stored(format_args!("in {junk}"));
            }
            Some(name) => {
                let otherwise = "or in INBOX if there is no such mailbox";
                self.note_stored(format_args!("in {name}, {otherwise}"));
            }
        }
    }
}
