//! Describes the session for the trace.

use std::borrow::Cow;

use mailrook_net::Stream;
use mailrook_trace::{Client, StepCause, TraceEvent, TraceStep, Tracer};

use super::{SessionDriver, SmtpSessionEnd};
use crate::{
    DirectSubmission,
    message_trace::{TracedMessage, TracedSession},
};

impl TracedSession for SessionDriver {
    fn tracer(&self) -> &Tracer {
        &self.shared.dependencies.tracer
    }

    fn new_event(&self) -> TraceEvent {
        let id = match &self.direct {
            Some(direct) => DirectSubmission::log_id(&direct.key),
            None => format!("{}.{}", self.registration.id(), self.messages + 1),
        };
        let tls = self.stream.as_ref().and_then(Stream::tls_info);
        let client = Client {
            service: Cow::Borrowed(self.endpoint.name),
            ip: self.ip(),
            helo: self.hello.as_ref().map(|name| name.as_str().to_owned()),
            tls: tls.map(|tls| Cow::Borrowed(tls.version)),
            user: self.logged_in().map(|user| user.record.address.to_string()),
        };
        // This cause hides the name from administrators of other domains.
        let by = |master| StepCause::Administrator(Some(master)).encode("as a master");
        let steps =
            Vec::from_iter(self.master.as_deref().map(|it| TraceStep::new("login", by(it))));
        TraceEvent { client: Some(client), steps, ..TraceEvent::new(id) }
    }
}

impl SessionDriver {
    /// Traces the transaction that the end of the session interrupts, if it has recipients.
    pub(super) fn trace_interruption(&self, end: &SmtpSessionEnd) {
        if let Some(transaction) = &self.transaction
            && !transaction.recipients.is_empty()
            && self.tracer().is_enabled()
        {
            let why = format!("the session ended before the end of the message ({end})");
            TracedMessage::new(transaction, 0).record_aborted(self, why);
        }
    }
}
