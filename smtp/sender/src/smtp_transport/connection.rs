//! Connection to a destination: sends messages sequentially, each over an SMTP connection that
//! meets its TLS requirement.

use std::{sync::Arc, time::Duration};

use futures::{FutureExt, future::BoxFuture};
use mailrook_routing::tls::MessageTlsPreference;
use mailrook_types::ReversePath;
use tokio::time::Instant;

use super::{
    SmtpTransportDependencies,
    destination::ResolvedDestination,
    dial::{HostConnection, dial_hosts},
    host_failure::NoUsableHost,
};
use crate::{
    AttemptResults, DeliveryAttempt, TransportConnection, UnreachableDestination, shaping::replies,
};

/// Number of header octets searched for `TLS-Required` (RFC 8689 §3).
const HEADER_LEN_MAX: usize = 64 << 10;

/// Time for which a failure to get the required TLS is cached. Meanwhile, each message is only
/// checked for whether it permits plaintext.
const NO_TLS_LIFETIME: Duration = Duration::from_secs(60);

/// Connection to a destination: one SMTP connection at a time, to one of its hosts.
///
/// The SMTP connection serves every message whose TLS requirement is no stricter than the one it
/// was opened for. The first is opened for messages without a requirement. If that fails because
/// TLS is unavailable, this object remains usable for messages that prefer plaintext to no
/// delivery.
pub(super) struct SmtpTransportConnection {
    dependencies: Arc<SmtpTransportDependencies>,
    destination: ResolvedDestination,
    session: Option<HostConnection>,
    /// Set if no host provides the required TLS.
    tls_unavailable: Option<(NoUsableHost, Instant)>,
}

impl SmtpTransportConnection {
    pub(super) async fn open(
        dependencies: Arc<SmtpTransportDependencies>,
        destination: ResolvedDestination,
    ) -> Result<SmtpTransportConnection, UnreachableDestination> {
        let (session, blocked) =
            match dial_hosts(&dependencies, &destination, MessageTlsPreference::Unspecified, 0)
                .await
            {
                Ok(session) => (Some(session), None),
                Err(error) if error.for_want_of_tls => {
                    (None, Some((error, Instant::now() + NO_TLS_LIFETIME)))
                }
                Err(error) => return Err(error.into()),
            };
        Ok(SmtpTransportConnection { dependencies, destination, session, tls_unavailable: blocked })
    }

    async fn deliver(&mut self, attempt: &DeliveryAttempt) -> AttemptResults {
        let (session, sent) = loop {
            let mut session = match self.session_for(attempt).await {
                Ok(session) => session,
                Err(error) => {
                    return AttemptResults::all(attempt.job.recipients.len(), &error.to_result());
                }
            };
            let sent = session.send(attempt).await;
            if !(sent.is_session_spent && sent.can_try_other_host && session.messages > 1) {
                break (session, sent);
            }
            // The next session is a new one, so this happens at most once.
            session.close().await;
        };
        let is_fresh = session.messages == 1;
        // A connection that was closed while idle says nothing about the host. In any other case,
        // try the next host, because this one may be busy.
        let next = match is_fresh || session.smtp.is_open() {
            true => session.host + 1,
            false => 0,
        };
        let is_last = next >= self.destination.lookup.hosts.len();
        // A provider's hosts share its limits.
        let is_throttled = replies::has_limit(&sent.results);
        if !sent.can_try_other_host || is_last || is_throttled {
            self.session = Some(session);
            return sent.results;
        }
        match self.dial_for(attempt, next).await {
            Ok(mut other) => {
                let (sent, ()) = tokio::join!(other.send(attempt), session.close());
                self.session = Some(other);
                sent.results
            }
            // The host's reply is a more useful diagnostic than "no other host".
            Err(_) => {
                self.session = Some(session);
                sent.results
            }
        }
    }

    /// Returns the current connection if it meets the message's TLS requirement, or else replaces
    /// it.
    async fn session_for(
        &mut self,
        attempt: &DeliveryAttempt,
    ) -> Result<HostConnection, NoUsableHost> {
        let wanted = message_tls(attempt);
        let does = |session: &mut HostConnection| {
            session.smtp.is_open() && tls_strength(session.message_tls) >= tls_strength(wanted)
        };
        if let Some(session) = self.session.take_if(does) {
            return Ok(session);
        }
        let session = self.dial_for(attempt, 0).await?;
        if let Some(weaker) = self.session.take() {
            weaker.close().await;
        }
        Ok(session)
    }

    /// Opens a connection that meets the message's TLS requirement, leaving the current one open.
    async fn dial_for(
        &mut self,
        attempt: &DeliveryAttempt,
        first: usize,
    ) -> Result<HostConnection, NoUsableHost> {
        let wanted = message_tls(attempt);
        let called = match &self.tls_unavailable {
            Some((error, _)) if wanted == MessageTlsPreference::Unspecified => Err(error.clone()),
            _ => dial_hosts(&self.dependencies, &self.destination, wanted, first).await,
        };
        match called {
            Err(error)
                if wanted == MessageTlsPreference::Unspecified
                    && error.for_want_of_tls
                    && accepts_plaintext(attempt).await =>
            {
                dial_hosts(
                    &self.dependencies,
                    &self.destination,
                    MessageTlsPreference::NotRequired,
                    first,
                )
                .await
            }
            called => called,
        }
    }
}

impl TransportConnection for SmtpTransportConnection {
    fn send<'a>(&'a mut self, attempt: &'a DeliveryAttempt) -> BoxFuture<'a, AttemptResults> {
        self.deliver(attempt).boxed()
    }

    fn is_open(&self) -> bool {
        match (&self.session, &self.tls_unavailable) {
            (Some(session), _) => {
                let limit = self.destination.outbound.messages_per_session;
                session.smtp.is_open()
                    && limit.is_none_or(|limit| u64::from(session.messages) < limit)
            }
            (None, Some((_, until))) => Instant::now() < *until,
            (None, None) => false,
        }
    }

    fn close(self: Box<Self>) -> BoxFuture<'static, ()> {
        match self.session {
            Some(session) => session.close().boxed(),
            None => async {}.boxed(),
        }
    }
}

/// TLS preference from the message's envelope. The header is searched only when needed. A DSN for a
/// REQUIRETLS message may be sent without REQUIRETLS (RFC 8689 §5), subject to the domain's TLS
/// policies.
pub(crate) fn message_tls(attempt: &DeliveryAttempt) -> MessageTlsPreference {
    let envelope = &attempt.job.envelope;
    match envelope.requirements.require_tls && envelope.reverse_path != ReversePath::Null {
        true => MessageTlsPreference::Required,
        false => MessageTlsPreference::Unspecified,
    }
}

/// Strictness of a TLS preference. A connection can carry all messages whose preference is equally
/// or less strict.
fn tls_strength(message: MessageTlsPreference) -> u8 {
    match message {
        MessageTlsPreference::NotRequired => 0,
        MessageTlsPreference::Unspecified => 1,
        MessageTlsPreference::Required => 2,
    }
}

/// True if the header has `TLS-Required: No` (RFC 8689 §3).
async fn accepts_plaintext(attempt: &DeliveryAttempt) -> bool {
    match attempt.body.read_head(HEADER_LEN_MAX).await {
        Ok(head) => mailrook_mime::parse_header_fields(&head).any(|field| {
            field.name.eq_ignore_ascii_case(b"TLS-Required")
                && field.value.trim_ascii().eq_ignore_ascii_case(b"no")
        }),
        Err(error) => {
            tracing::debug!(%error, "cannot read the header of a queued message");
            false
        }
    }
}
