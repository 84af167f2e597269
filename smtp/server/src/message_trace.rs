//! Events that a session adds to the trace, one for each line of the mail log.

use std::fmt::Display;

use mailrook_mime::{decode_header, parse_address_list, parse_header_fields};
use mailrook_smtp_proto::SmtpReply;
use mailrook_store_api::shard::JobHold;
use mailrook_trace::{EventClass, StepCause, TraceEvent, TraceStep, Tracer, note_for, take_notes};
use mailrook_types::{Address, ReversePath, Timestamp};

use crate::{
    outgoing::OutgoingRecipient, policy::recipient::RemoteDelivery, transaction::MailTransaction,
};

/// Number of bytes of a header field that are decoded; more than the trace keeps.
const FIELD_BYTES_MAX: usize = 1_000;

/// Session whose events are traced.
pub(crate) trait TracedSession: Sync {
    fn tracer(&self) -> &Tracer;
    /// Creates a trace event that holds the client, its master, if any, and the id of the session's next message.
    fn new_event(&self) -> TraceEvent;
}

/// Envelope and header fields of a message, captured before delivery.
pub(crate) struct TracedMessage {
    sender: String,
    recipients: Vec<String>,
    author: Option<String>,
    message_id: Option<String>,
    subject: Option<String>,
    size: Option<u64>,
}

impl TracedMessage {
    /// Captures a message of `size` octets, which is 0 if it is incomplete.
    pub(crate) fn new(transaction: &MailTransaction, size: u64) -> TracedMessage {
        let recipients = transaction.recipients.iter();
        let mut message = TracedMessage {
            sender: sender_text(&transaction.mail.reverse_path),
            recipients: recipients.map(|rcpt| rcpt.resolved.address.to_string()).collect(),
            author: None,
            message_id: None,
            subject: None,
            size: (size > 0).then_some(size),
        };
        if let Some(body) = &transaction.body {
            body.inspect(|octets| message.read_header(octets));
        }
        message
    }

    fn read_header(&mut self, octets: &[u8]) {
        for field in parse_header_fields(octets) {
            let value = field.value[..field.value.len().min(FIELD_BYTES_MAX)].trim_ascii();
            if self.author.is_none() && field.has_name("From") {
                self.author = Some(first_address(value).unwrap_or_default());
            } else if self.subject.is_none() && field.has_name("Subject") {
                self.subject = Some(decode_header(value));
            } else if self.message_id.is_none() && field.has_name("Message-ID") {
                self.message_id = Some(bare_message_id(&String::from_utf8_lossy(value)));
            }
        }
    }

    /// Records the message with one reply for each recipient.
    pub(crate) fn record(self, session: &dyn TracedSession, id: &str, replies: &[SmtpReply]) {
        let steps = self.recipients.iter().zip(replies);
        let steps = steps.map(|(to, reply)| TraceStep::for_address(topic(reply), to, reply));
        let steps = steps.collect();
        let class = match replies.iter().all(|reply| reply.code.is_failure()) {
            true => EventClass::Refusal,
            false => EventClass::Mail,
        };
        let mut event = self.into_event(session, steps);
        id.clone_into(&mut event.id);
        session.tracer().record(class, event);
    }

    /// Records that the transaction ended without a delivery.
    pub(crate) fn record_aborted(self, session: &dyn TracedSession, why: impl Display) {
        let steps = self.recipients.iter();
        let steps = steps.map(|to| TraceStep::for_address("aborted", to, &why));
        let steps = steps.collect();
        let event = self.into_event(session, steps);
        session.tracer().record(EventClass::Refusal, event);
    }

    fn into_event(self, session: &dyn TracedSession, results: Vec<TraceStep>) -> TraceEvent {
        let mut event = session.new_event();
        event.steps.extend(take_notes().into_iter().chain(results));
        TraceEvent {
            sender: Some(self.sender),
            author: self.author.filter(|author| !author.is_empty()),
            message_id: self.message_id,
            subject: self.subject,
            size: self.size,
            ..event
        }
    }
}

/// Records a refusal before the message data. `stage` is the command, or `connect`.
pub(crate) fn record_refusal(
    session: &dyn TracedSession,
    from: Option<&ReversePath>,
    to: Option<&str>,
    stage: &str,
    reply: &SmtpReply,
) {
    if !session.tracer().is_enabled() {
        return;
    }
    let text = format!("at {stage}: {reply}");
    let mut event = TraceEvent { sender: from.map(sender_text), ..session.new_event() };
    event.steps.extend(take_notes());
    event.steps.push(match to {
        Some(to) => TraceStep::for_address(topic(reply), to, text),
        None => TraceStep::new(topic(reply), text),
    });
    session.tracer().record(EventClass::Refusal, event);
}

/// Notes the recipients for which the message was queued, and their hold.
pub(crate) fn note_queued(
    recipients: &[OutgoingRecipient<'_>],
    release_at: Option<Timestamp>,
    hold: Option<&JobHold>,
) {
    let until = match release_at {
        Some(at) if hold.is_none() => format!("held until {}", at.rfc3339()),
        _ => String::new(),
    };
    let comma = if until.is_empty() { "" } else { ", " };
    let note = |to: &Address, text: &dyn Display| {
        note_for("queued", to, text);
        if let Some(hold) = hold {
            note_for("held", to, format_args!("by {}", hold.detail));
        }
    };
    for recipient in recipients {
        let route = &recipient.rcpt.resolved;
        let named = &route.address;
        match &route.remote {
            RemoteDelivery::NoRemote => {}
            RemoteDelivery::Relayed => note(named, &StepCause::Remote.encode(&until)),
            RemoteDelivery::Forwarded(targets) => {
                let text = StepCause::Forward(&named.to_string()).encode(&until);
                for to in targets {
                    note(to, &text);
                }
            }
        }
        for to in &route.external {
            note(&to.address, &format_args!("for back end {}{comma}{until}", to.backend));
        }
        for copy in &recipient.deferred_copies {
            note(&copy.address, &format_args!("for later local delivery{comma}{until}"));
        }
    }
}

fn topic(reply: &SmtpReply) -> &'static str {
    match (reply.code.is_failure(), reply.code.is_temporary()) {
        (false, _) => "accepted",
        (true, true) => "deferred",
        (true, false) => "rejected",
    }
}

fn sender_text(sender: &ReversePath) -> String {
    match sender {
        ReversePath::Null => String::new(),
        ReversePath::Address(address) => address.to_string(),
    }
}

fn first_address(value: &[u8]) -> Option<String> {
    parse_address_list(value).into_iter().find_map(|address| {
        let octets = [&*address.mailbox?, b"@", &*address.host?].concat();
        Some(String::from_utf8_lossy(&octets).into_owned())
    })
}

/// Removes the angle brackets and comments around a message id (RFC 5322 §3.6.4).
fn bare_message_id(value: &str) -> String {
    let inner = value.split_once('<').map_or(value, |(_, rest)| rest);
    let inner = inner.split_once('>').map_or(inner, |(id, _)| id);
    inner.trim().to_owned()
}
