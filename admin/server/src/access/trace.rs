//! Part of a message's trace that the domains in a scope may see.
//!
//! A recipient's domain sees its own deliveries, without the co-recipients. The submitter's domain
//! also sees the replies to the submission and the remote deliveries, but not what another local
//! domain did with its copy. An envelope sender can be forged, so it gives no access.

use std::collections::HashSet;

use mailrook_trace::{StepCause, TraceEvent, TraceStep};

use super::DomainScope;

/// Topics of the trace steps that record SMTP replies to a client.
const REPLY_TOPICS: [&str; 4] = ["accepted", "deferred", "rejected", "aborted"];

/// Topics of trace steps about the whole message that never concern another recipient.
const SHARED_TOPICS: [&str; 2] = ["checks", "filter"];

impl DomainScope {
    /// Returns the part of a trace event that the caller may see, ignoring the message's other
    /// events.
    pub(crate) fn visible_event(&self, event: TraceEvent) -> Option<TraceEvent> {
        if self.is_site() {
            return Some(event);
        }
        let mut events = vec![(String::new(), event)];
        self.narrow_trace(&mut events);
        events.pop().map(|(_, event)| event)
    }

    /// Removes the trace events and steps of a message that the caller may not see. Each event is
    /// paired with the node that recorded it.
    pub(crate) fn narrow_trace(&self, events: &mut Vec<(String, TraceEvent)>) {
        if self.is_site() {
            return;
        }
        if let Some(begun) = events.iter().map(|(_, event)| event.at).min() {
            self.past(|created| created <= begun).retain_own_events(events);
        }
    }

    fn retain_own_events(&self, events: &mut Vec<(String, TraceEvent)>) {
        let remote = self.remote_recipients(events);
        let is_followed = |to: &String| self.contains_address(to) || remote.contains(to);
        let steps = events.iter().flat_map(|(_, event)| &event.steps);
        let mut recipients = steps.filter_map(|step| step.address.as_ref()).peekable();
        let is_exclusive = recipients.peek().is_some() && recipients.all(is_followed);
        events.retain_mut(|(_, event)| {
            let is_submitter = self.is_submitter(event);
            event.steps.retain(|step| match (&step.address, &*step.topic) {
                (_, "journal") => false,
                (_, topic) if is_submitter && REPLY_TOPICS.contains(&topic) => true,
                (Some(address), _) => is_followed(address),
                (None, topic) => is_exclusive || SHARED_TOPICS.contains(&topic),
            });
            for step in &mut event.steps {
                self.hide_foreign_administrator(step);
                // A step does not say whose rule it cites.
                step.hide_rule_conditions();
            }
            // The login and IP address of another domain's user.
            event.client.take_if(|client| client.user.is_some() && !is_submitter);
            let concerns_scope = |step: &TraceStep| is_exclusive || step.address.is_some();
            is_submitter || event.steps.iter().any(concerns_scope)
        });
    }

    /// Removes the address of an administrator outside the scope, as the audit log does.
    fn hide_foreign_administrator(&self, step: &mut TraceStep) {
        if let Some((StepCause::Administrator(Some(name)), note)) = step.cause()
            && name.contains('@')
            && !self.contains_address(name)
        {
            let comma = if note.is_empty() { "" } else { ", " };
            step.text = format!("by another administrator{comma}{note}");
        }
    }

    fn is_submitter(&self, event: &TraceEvent) -> bool {
        let user = event.client.as_ref().and_then(|of| of.user.as_deref());
        user.is_some_and(|user| self.contains_address(user))
    }

    /// Finds the remote recipients that the scope's users wrote to, or its aliases forwarded to.
    /// A step with an unknown cause gives no access.
    fn remote_recipients(&self, events: &[(String, TraceEvent)]) -> HashSet<String> {
        let mut found = HashSet::new();
        for (_, event) in events {
            for step in &event.steps {
                let is_own = match step.cause() {
                    Some((StepCause::Forward(alias), _)) => self.contains_address(alias),
                    Some((StepCause::Remote, _)) => self.is_submitter(event),
                    _ => false,
                };
                found.extend(step.address.clone().filter(|_| is_own));
            }
        }
        found
    }
}
