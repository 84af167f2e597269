//! Derives the outcome for each recipient from the steps of a message's trace.
//!
//! Aliases have no outcome of their own: their targets have.

use std::collections::HashMap;

use crate::{StepCause, TraceEvent, TraceStep, TracedMessage, event::without_plus_detail};

/// Suffix of the log id of a DSN.
const DSN_SUFFIX: &str = "-r";

/// Latest known state of one recipient's copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecipientOutcome {
    /// Address of the recipient.
    pub recipient: String,
    /// State of the copy.
    pub state: CopyState,
    /// Text of the step that led to this state.
    pub detail: String,
}

/// State of a recipient's copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyState {
    /// Stored in a mailbox.
    Stored,
    /// Accepted by the next hop.
    Accepted,
    /// Failed, and the bounce was stored or accepted.
    Bounced,
    /// Discarded by a rule, a script, a filter or an administrator.
    Discarded,
    /// On hold.
    Held,
    /// Deleted after it was held as undeliverable.
    Expired,
    /// Passed on to other recipients, which have outcomes of their own.
    Forwarded,
    /// Failed, and passed back to the account that forwarded it.
    Returned,
    /// Waiting for a delivery attempt.
    Queued,
    /// Failed, and the bounce is queued.
    Bouncing,
    /// Failed, and the trace has no later step.
    Failed,
    /// Rejected or deferred in the SMTP session, so the client is still responsible for it.
    Refused,
}

impl CopyState {
    /// Name of the state, in lower case.
    pub fn as_str(self) -> &'static str {
        match self {
            CopyState::Stored => "stored",
            CopyState::Accepted => "accepted",
            CopyState::Bounced => "bounced",
            CopyState::Discarded => "discarded",
            CopyState::Held => "held",
            CopyState::Expired => "expired",
            CopyState::Forwarded => "forwarded",
            CopyState::Returned => "returned",
            CopyState::Queued => "queued",
            CopyState::Bouncing => "bouncing",
            CopyState::Failed => "failed",
            CopyState::Refused => "refused",
        }
    }

    /// Returns the state after a step with this topic, or `None` if the step changes nothing.
    fn after(current: Option<CopyState>, topic: &str, is_session: bool) -> Option<CopyState> {
        use CopyState::*;
        let is_open = matches!(current, None | Some(Refused | Queued));
        match topic {
            "stored" => Some(Stored),
            "duplicate" => is_open.then_some(Stored),
            // An account that keeps a copy has the message, whatever else happens.
            _ if current == Some(Stored) => None,
            "forwarded" => Some(Forwarded),
            "discarded" | "deleted" => Some(Discarded),
            "held" => Some(Held),
            "hold expired" => Some(Expired),
            "returned" => Some(Returned),
            "released" => (is_open || current == Some(Held)).then_some(Queued),
            "queued" => is_open.then_some(Queued),
            "not stored" | "rejected" | "deferred" | "aborted" if is_session => {
                matches!(current, None | Some(Refused)).then_some(Refused)
            }
            "deferred" => is_open.then_some(Queued),
            "rejected" | "expired" | "no bounce" => Some(Failed),
            // For a local recipient, the steps of its scripts say more.
            "delivered" => (!matches!(current, Some(Forwarded | Discarded))).then_some(Accepted),
            _ => None,
        }
    }
}

impl TracedMessage {
    /// Returns the outcome for each recipient, in the order in which they first appear.
    pub fn outcomes(&self) -> Vec<RecipientOutcome> {
        let mut outcomes = Outcomes::default();
        for (_, event) in &self.events {
            match event.id.strip_prefix(&self.id) {
                Some("") => outcomes.apply(event),
                Some(DSN_SUFFIX) => outcomes.apply_dsn(event),
                // Automatic replies and journal reports are not copies of the message.
                _ => {}
            }
        }
        outcomes.list
    }
}

#[derive(Default)]
struct Outcomes {
    list: Vec<RecipientOutcome>,
    /// Index in `list`, by address in lower case.
    index: HashMap<String, usize>,
}

impl Outcomes {
    fn apply(&mut self, event: &TraceEvent) {
        let unaddressed = |step: &&TraceStep| step.topic == "discarded" && step.address.is_none();
        let discard_of_all = event.steps.iter().find(unaddressed);
        let is_bounced = event.steps.iter().any(|step| step.topic == "bounce");
        // A role may not see the client. The queue's events have a queue ID, or no sender.
        let is_session =
            event.client.is_some() || (event.sender.is_some() && event.queue_id.is_none());
        for step in &event.steps {
            let is_of_dsn = matches!(step.cause(), Some((StepCause::Dsn, _)));
            let Some(address) = step.address.as_ref().filter(|_| !is_of_dsn) else {
                continue;
            };
            let step = match discard_of_all {
                Some(discard) if step.topic == "accepted" => discard,
                _ => step,
            };
            let known = self.find(address, step);
            let current = known.map(|at| self.list[at].state);
            let state = match CopyState::after(current, &step.topic, is_session) {
                Some(CopyState::Failed) if is_bounced && step.topic != "no bounce" => {
                    CopyState::Bouncing
                }
                Some(state) => state,
                None => continue,
            };
            let detail = step.text.clone();
            match known {
                Some(at) => (self.list[at].state, self.list[at].detail) = (state, detail),
                None => {
                    self.index.insert(address.to_lowercase(), self.list.len());
                    self.list.push(RecipientOutcome { recipient: address.clone(), state, detail });
                }
            }
        }
    }

    /// Settles the recipients whose bounce was queued.
    fn apply_dsn(&mut self, event: &TraceEvent) {
        let settled = event.steps.iter().find_map(|step| match &*step.topic {
            "stored" | "delivered" => Some((CopyState::Bounced, step)),
            "held" => Some((CopyState::Held, step)),
            "deleted" => Some((CopyState::Discarded, step)),
            _ => None,
        });
        let Some((state, step)) = settled else {
            return;
        };
        let is_bouncing = |outcome: &&mut RecipientOutcome| outcome.state == CopyState::Bouncing;
        for outcome in self.list.iter_mut().filter(is_bouncing) {
            outcome.state = state;
            if state != CopyState::Bounced {
                outcome.detail.clone_from(&step.text);
            }
        }
    }

    /// Finds the recipient that a step concerns. A local copy may be queued for a subaddress, while
    /// the steps of its delivery name the account.
    fn find(&self, address: &str, step: &TraceStep) -> Option<usize> {
        let address = address.to_lowercase();
        let is_of_account = matches!(&*step.topic, "stored" | "discarded" | "forwarded");
        let queued_subaddress = || {
            let account = is_of_account.then_some(&address)?;
            self.list.iter().position(|outcome| {
                outcome.state == CopyState::Queued
                    && without_plus_detail(&outcome.recipient).as_ref() == Some(account)
            })
        };
        // A redirect has no `queued` step, so the account's steps come first.
        let delivered_account = || {
            let account = without_plus_detail(&address).filter(|_| step.topic == "delivered")?;
            self.index.get(&account).copied().filter(|at| {
                use CopyState::*;
                matches!(self.list[*at].state, Stored | Forwarded | Discarded)
            })
        };
        let known = self.index.get(&address).copied();
        known.or_else(queued_subaddress).or_else(delivered_account)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Client;

    /// Returns `recipient state` for a trace. Events are separated by `|` and steps by `,`. The
    /// first event is the session's; one that starts with `-r` belongs to the DSN.
    fn outcomes(trace: &'static str) -> String {
        let event = |(at, text): (usize, &'static str)| {
            let (id, steps) = match text.trim().strip_prefix("-r") {
                Some(steps) => ("s.1-r", steps),
                None => ("s.1", text),
            };
            let step = |text: &'static str| match text.trim().split_once(':') {
                Some((topic, user)) => TraceStep::for_address(topic, format!("{user}@x"), topic),
                None => TraceStep::new(text.trim(), "all"),
            };
            let event = TraceEvent {
                client: (at == 0).then(Client::default),
                steps: steps.split(',').map(step).collect(),
                ..TraceEvent::new(id)
            };
            (String::new(), event)
        };
        let message = TracedMessage {
            id: "s.1".to_owned(),
            events: trace.split('|').enumerate().map(event).collect(),
        };
        let line = |to: RecipientOutcome| format!("{} {}", to.recipient, to.state.as_str());
        let lines: Vec<String> = message.outcomes().into_iter().map(line).collect();
        lines.join(", ").replace("@x", "")
    }

    #[test]
    fn each_recipient_gets_its_latest_state() {
        for (trace, expected) in [
            ("stored:a, stored:b, accepted:team", "a stored, b stored"),
            ("rejected:no, stored:a, accepted:A", "no refused, a stored"),
            ("not stored:a, deferred:a", "a refused"),
            ("not stored:a, queued:a, accepted:a", "a queued"),
            ("queued:a+x | stored:a | delivered:a+x", "a+x stored"),
            ("forwarded:a | stored:b | delivered:b+x", "a forwarded, b stored"),
            ("queued:r | deferred:r | delivered:r", "r accepted"),
            ("discarded, accepted:a", "a discarded"),
            ("queued:a | discarded:a | delivered:a", "a discarded"),
            ("held:a, queued:a, accepted:a", "a held"),
            ("held:a | released:a", "a queued"),
            ("held:a | deleted:a", "a discarded"),
            ("queued:r | rejected:r", "r failed"),
            ("queued:r | expired:r, held:r | hold expired:r", "r expired"),
            ("stored:a, forwarded:a | delivered:r", "a stored, r accepted"),
            ("forwarded:a | rejected:r, returned:r", "a forwarded, r returned"),
            ("forwarded:a | returned:r | stored:a", "a stored, r returned"),
        ] {
            assert_eq!(outcomes(trace), expected, "{trace}");
        }
    }

    /// Returns the states after a session whose client the caller may not see.
    fn session_states(steps: Vec<TraceStep>) -> Vec<CopyState> {
        let event = TraceEvent { sender: Some("s@x".to_owned()), steps, ..TraceEvent::new("s.1") };
        let message = TracedMessage { id: "s.1".to_owned(), events: vec![(String::new(), event)] };
        message.outcomes().iter().map(|to| to.state).collect()
    }

    #[test]
    fn deferral_in_a_session_is_a_refusal_even_if_the_client_is_hidden() {
        let deferred = TraceStep::for_address("deferred", "a@x", "452 mailbox full");
        assert_eq!(session_states(vec![deferred]), [CopyState::Refused]);
    }

    #[test]
    fn success_dsn_gives_the_sender_no_outcome() {
        let dsn = TraceStep::for_address("stored", "s@x", StepCause::Dsn.encode("in INBOX"));
        assert_eq!(session_states(vec![dsn]), []);
    }

    #[test]
    fn recipient_is_bounced_only_once_the_bounce_arrives() {
        for (trace, expected) in [
            ("queued:r | rejected:r, bounce:s", "r bouncing"),
            ("queued:r | rejected:r, bounce:s, no bounce:r", "r failed"),
            ("queued:r | -r stored:s | rejected:r, bounce:s", "r bouncing"),
            ("queued:r | rejected:r, bounce:s | -r deferred:s", "r bouncing"),
            ("queued:r | rejected:r, bounce:s | -r stored:s", "r bounced"),
            ("queued:r | rejected:r, bounce:s | -r rejected:s, held:s", "r held"),
            (
                "queued:r, queued:n | rejected:r, rejected:n, bounce:s, held:n | -r delivered:s",
                "r bounced, n held",
            ),
        ] {
            assert_eq!(outcomes(trace), expected, "{trace}");
        }
    }
}
