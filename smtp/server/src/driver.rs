//! Session driver: connects the protocol state machine to the socket, the policies and the store.
//!
//! Replies are sent when all input is consumed, so that a pipelined group is answered by one write (RFC 2920). Each
//! wait has a timeout (RFC 5321 §4.5.3.2), and ends when the process shuts down.

mod closing;
mod connection;
mod login;
mod message;
mod recipients;
mod rights;
mod session_trace;

use std::{io, net::IpAddr, sync::Arc, time::Duration};

use mailrook_auth::{LoginDriver, LoginGrant};
use mailrook_hooks::smtp_filter::{EarlyTalk, HelloInfo, SmtpConnectionInfo};
use mailrook_net::{
    ClientConnection, ConnectionPermit, PeerAddress, SessionEndMessage, SessionEndReason,
    SessionEndSignal, SessionRegistration, Stream,
};
use mailrook_smtp_proto::{
    EnhancedCode, HelloName, ReplyCode, SmtpCloseReason, SmtpReply, SmtpServiceKind, SmtpSession,
    SmtpSessionConfig, SmtpSessionEvent, SmtpSessionStep,
};
use mailrook_store_api::call_context::{StallObserver, with_stall_observer};
use mailrook_store_api::{
    OperationTracker, TransmissionBegin, meta::LoginAccount, shard::DeduplicationKey,
};
use tokio::time::timeout;
use tracing::{debug, info};

use crate::{
    acknowledgements::{AcknowledgementTracker, ClosingSession},
    client_rights::ClientRights,
    direct_submission::DirectDelivery,
    guarded_filter::GuardedFilterSession,
    input_buffer::InputBuffer,
    metrics::count,
    policy,
    read_deadlines::ReadDeadlines,
    relay_permission::RelayPermission,
    server::{SmtpEndpoint, SmtpServerState},
    transaction::MailTransaction,
};

/// Timeout for sending the final reply, shorter than for other replies.
const FINAL_REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// Reason for the end of a session.
#[derive(Debug, thiserror::Error)]
enum SmtpSessionEnd {
    /// The client closed the connection, or the server closes it after sending all replies.
    #[error("closed")]
    Closed,
    /// The client timed out.
    #[error("the client timed out")]
    Timeout,
    /// The connection broke.
    #[error("connection lost: {0}")]
    Broken(io::Error),
    /// The TLS handshake failed: no reply can be sent.
    #[error("TLS handshake failed")]
    NoTls,
    /// The server is stopping; the client gets a reply.
    #[error("the server is shutting down")]
    Stopping,
    /// An administrator ended the session; the client gets a reply.
    #[error("ended by an administrator: {0}")]
    Ended(SessionEndMessage),
    /// An administrator ended the session, and it did not finish in time.
    #[error("ended by an administrator, and dropped after the grace period")]
    Overdue,
}

impl SmtpSessionEnd {
    /// Final reply to the client, if one can still be sent (RFC 5321 §3.8).
    fn final_reply(&self) -> Option<SmtpReply> {
        let (status, text) = match self {
            SmtpSessionEnd::Timeout => {
                (EnhancedCode::BAD_CONNECTION, "timeout exceeded, closing the connection")
            }
            SmtpSessionEnd::Stopping => {
                (EnhancedCode::SYSTEM_SHUTTING_DOWN, "server shutting down, try again")
            }
            SmtpSessionEnd::Ended(reason) => (EnhancedCode::SYSTEM_SHUTTING_DOWN, reason.as_str()),
            SmtpSessionEnd::Closed
            | SmtpSessionEnd::Broken(_)
            | SmtpSessionEnd::NoTls
            | SmtpSessionEnd::Overdue => return None,
        };
        let text = text.to_owned();
        Some(SmtpReply::new(ReplyCode::ServiceNotAvailable421, status, text))
    }
}

pub(crate) struct SessionDriver {
    shared: Arc<SmtpServerState>,
    endpoint: Arc<SmtpEndpoint>,
    /// Connection to the client; `None` only during the TLS handshake.
    stream: Option<Stream>,
    peer: PeerAddress,
    /// Entry in the list of sessions.
    registration: SessionRegistration,
    admission: ConnectionPermit,
    leave: SessionEndSignal,
    /// Reason to end the session as soon as no message is being received.
    draining: Option<SessionEndReason>,
    session: SmtpSession,
    input: InputBuffer,
    filter: GuardedFilterSession,
    hello: Option<HelloName>,
    login: Option<LoginDriver>,
    user: Option<Box<LoginAccount>>,
    /// Credentials of `user`, after AUTH.
    grant: Option<Box<LoginGrant>>,
    /// Address of the master who logged in as the user.
    master: Option<Box<str>>,
    /// Rights of the logged-in user from the client table, as of the last MAIL.
    login_rights: Option<Box<ClientRights>>,
    /// Relay permission of a client that need not authenticate.
    client_permission: Option<Arc<RelayPermission>>,
    /// The same, unless the current sender is outside it. `user` is its pseudo account.
    relay_permission: Option<Arc<RelayPermission>>,
    /// Parameters of a direct submission, whose user authenticated outside SMTP.
    direct: Option<DirectDelivery>,
    transaction: Option<MailTransaction>,
    messages: u64,
    sequence: Option<OperationTracker>,
    confirmations: AcknowledgementTracker,
    /// Deduplication key of the last queued message whose `250` the client received. The store may
    /// not have the confirmation yet.
    confirmed: Option<DeduplicationKey>,
    /// Set while the session checks which replies the client has received.
    closing_session: Option<ClosingSession>,
    deadlines: ReadDeadlines,
    /// Moment just before the last replies were written.
    last_reply: TransmissionBegin,
    lines: u64,
}

impl SessionDriver {
    pub(crate) fn new(
        shared: Arc<SmtpServerState>,
        endpoint: Arc<SmtpEndpoint>,
        config: Arc<SmtpSessionConfig>,
        connection: ClientConnection,
        permission: Option<Arc<RelayPermission>>,
    ) -> SessionDriver {
        let session = SmtpSession::new(config, connection.stream.is_tls());
        let registration = shared.dependencies.sessions.register(endpoint.name, &connection);
        let deadlines = ReadDeadlines::new(shared.settings.timeouts);
        let client = SmtpConnectionInfo {
            ip: connection.peer.ip(),
            port: match connection.peer {
                PeerAddress::Tcp { address, .. } => address.port(),
                PeerAddress::Unix => 0,
            },
            // Inbound filters do not apply to the site's own clients.
            service: match permission {
                Some(_) => SmtpServiceKind::Submission,
                None => endpoint.service,
            },
            hostname: shared.settings.hostname.clone(),
            session: registration.id().to_string(),
            filtering: match (permission.as_deref(), endpoint.service) {
                (None, SmtpServiceKind::Mx) => {
                    shared.settings.inbound_filtering(connection.peer.ip())
                }
                (permission, _) => {
                    ClientRights::submission_filtering(permission.map(|it| &it.rights))
                }
            },
        };
        SessionDriver {
            filter: GuardedFilterSession::new(Arc::clone(&shared), client),
            shared,
            endpoint,
            stream: Some(connection.stream),
            peer: connection.peer,
            leave: registration.end_signal(connection.shutdown),
            registration,
            admission: connection.permit,
            draining: None,
            session,
            input: InputBuffer::default(),
            hello: None,
            login: None,
            grant: None,
            master: None,
            user: permission.as_ref().map(|permission| Box::new(permission.pseudo_account())),
            login_rights: None,
            client_permission: permission.clone(),
            relay_permission: permission,
            direct: None,
            transaction: None,
            messages: 0,
            sequence: None,
            confirmations: AcknowledgementTracker::default(),
            confirmed: None,
            closing_session: None,
            deadlines,
            last_reply: TransmissionBegin::now(),
            lines: 0,
        }
    }

    /// Creates a single-message session for a user who authenticated outside SMTP.
    pub(crate) fn with_user(
        mut self,
        user: Box<LoginAccount>,
        delivery: DirectDelivery,
    ) -> SessionDriver {
        let name = user.record.address.to_string();
        self.registration.set_user(&name, Some(user.record.id));
        self.user = Some(user);
        self.direct = Some(delivery);
        self
    }

    /// Runs the session to its end. The future of an `async fn` would hold the driver twice.
    pub(crate) fn run(mut self) -> impl Future<Output = ()> + Send {
        if self.endpoint.service == SmtpServiceKind::Lmtp || self.relay_permission.is_some() {
            self.admission.mark_logged_in();
        }
        async move {
            count(&self.shared.metrics.sessions_started);
            let observer = StallObserver::new(self.registration.stall_recorder());
            let overdue = self.leave.clone().wait_until_overdue();
            let tracer = self.shared.dependencies.tracer.clone();
            let end = tokio::select! {
                biased;
                end = with_stall_observer(observer, tracer.collect_notes(self.run_session())) => end,
                () = overdue => SmtpSessionEnd::Overdue,
            };
            debug!(%end, messages = self.messages, "session ended");
            self.trace_interruption(&end);
            if let SmtpSessionEnd::Overdue = end {
                // Boxed, as it holds a second copy of the driver.
                return Box::pin(self.drop_overdue()).await;
            }
            if let SmtpSessionEnd::Timeout = end {
                count(&self.shared.metrics.timeouts);
            }
            self.register_closing();
            if let Some(farewell) = end.final_reply() {
                self.send_final_reply(&farewell).await;
            }
            Box::pin(self.end_connection()).await;
            count(&self.shared.metrics.sessions_ended);
        }
    }

    /// Closes the connection without a reply. Known confirmations are still stored, with a short
    /// timeout.
    async fn drop_overdue(mut self) {
        let awaiting = self.session.waits_for();
        info!(?awaiting, "dropped a session that did not close within the grace period");
        self.stream = None;
        let stored = async {
            self.store_confirmations().await;
            self.wait_for_queue_confirmations().await;
        };
        if timeout(FINAL_REPLY_TIMEOUT, stored).await.is_err() {
            debug!("timed out recording which 250 replies the client received");
        }
        count(&self.shared.metrics.sessions_ended);
    }

    async fn run_session(&mut self) -> SmtpSessionEnd {
        self.greet().await;
        loop {
            let (taken, step) = self.session.step(self.input.unread());
            let event = match step {
                SmtpSessionStep::Text(text) => {
                    if let Some(body) =
                        self.transaction.as_mut().and_then(|transaction| transaction.body.as_mut())
                    {
                        let waited = body.push(text).await;
                        self.deadlines.extend(waited);
                    }
                    self.input.consume(taken);
                    continue;
                }
                SmtpSessionStep::Event(event) => Some(event),
                SmtpSessionStep::NeedInput | SmtpSessionStep::Flush => None,
                SmtpSessionStep::Closed => return SmtpSessionEnd::Closed,
            };
            let more = event.is_none();
            self.input.consume(taken);
            self.record_lines();
            self.log_refused_commands();
            let done = match event {
                Some(event) => self.on_event(event).await,
                None => self.flush().await,
            };
            if let Err(end) = done {
                return end;
            }
            if more
                && self.input.unread().is_empty()
                && let Err(end) = self.read().await
            {
                return end;
            }
        }
    }

    /// Sends the greeting, unless the filter rejects the client.
    async fn greet(&mut self) {
        let mut permission = self.filter.on_connect().await;
        if permission.is_ok()
            && self.filter.is_active()
            && let Some(stream) = &mut self.stream
        {
            self.input.read_ready(stream).await;
            if !self.input.unread().is_empty() {
                permission = self.filter.on_early_talk(EarlyTalk::BeforeGreeting).await;
            }
        }
        match permission {
            Ok(()) => {
                self.offer_mechanisms();
                self.session.accept();
            }
            Err(reply) => {
                self.log().refused_client(&reply);
                self.session.reject(reply);
            }
        }
    }

    /// Counts the client's lines. A new line restarts the command timeout, and proves that earlier replies were
    /// received.
    fn record_lines(&mut self) {
        if self.session.lines_seen() != self.lines {
            self.lines = self.session.lines_seen();
            let queued = self.confirmations.confirm_by_lines(self.lines);
            self.confirm_queued(queued);
            self.deadlines.reset_command();
        }
    }

    async fn on_event(&mut self, event: SmtpSessionEvent) -> Result<(), SmtpSessionEnd> {
        // The message data is part of the DATA command.
        let has_text = matches!(event, SmtpSessionEvent::MessageStart);
        self.registration.begin_command(command_name(&event));
        self.handle_event(event).await?;
        if !has_text {
            self.registration.end_command();
        }
        Ok(())
    }

    /// Handles an event of the SMTP state machine. The larger handlers are boxed, so that an idle
    /// session does not carry their state.
    async fn handle_event(&mut self, event: SmtpSessionEvent) -> Result<(), SmtpSessionEnd> {
        match event {
            SmtpSessionEvent::Hello { name, .. } => self.on_hello(name).await,
            SmtpSessionEvent::StartTls => Box::pin(self.on_starttls()).await?,
            SmtpSessionEvent::Auth { mechanism, initial } => {
                Box::pin(self.on_auth(&mechanism, initial)).await?
            }
            SmtpSessionEvent::AuthResponse(response) => {
                Box::pin(self.on_auth_response(&response)).await
            }
            SmtpSessionEvent::AuthCancelled => self.login = None,
            SmtpSessionEvent::Mail(mail) => Box::pin(self.on_mail(mail)).await?,
            SmtpSessionEvent::Rcpt(rcpt) => Box::pin(self.on_rcpt(rcpt)).await,
            SmtpSessionEvent::MessageStart => self.on_data(),
            SmtpSessionEvent::MessageEnd { octets } => Box::pin(self.on_end(octets)).await?,
            SmtpSessionEvent::MessageRefused(why) => {
                count(&self.shared.metrics.messages_refused);
                self.log_aborted(why);
                self.forget_transaction();
            }
            SmtpSessionEvent::Reset => self.forget_transaction(),
            SmtpSessionEvent::Close(reason) => {
                if reason != SmtpCloseReason::Quit {
                    info!(?reason, "session closed");
                }
                self.transaction = None;
                self.register_closing();
                self.wait_for_queue_confirmations().await;
                self.flush().await?;
                return Err(SmtpSessionEnd::Closed);
            }
        }
        Ok(())
    }

    fn forget_transaction(&mut self) {
        if self.transaction.take().is_some() {
            self.filter.on_reset();
            mailrook_trace::take_notes();
        }
    }

    async fn on_hello(&mut self, name: HelloName) {
        self.forget_transaction();
        let settings = &self.shared.settings;
        let verdict = policy::check_hello(
            self.endpoint.service,
            &name,
            &settings.hostname,
            self.is_local_client() || self.client_permission.is_some(),
        );
        let verdict = match verdict {
            Ok(()) => self.filter_hello(&name).await,
            refused => refused,
        };
        match verdict {
            Ok(()) => {
                // There is no login on port 25, so EHLO ends the pre-login phase.
                if self.endpoint.service == SmtpServiceKind::Mx {
                    self.admission.mark_logged_in();
                }
                self.hello = Some(name);
                self.session.accept();
            }
            Err(reply) => {
                self.log().refused_command(None, None, &format!("EHLO {name}"), &reply);
                self.session.reject(reply);
            }
        }
    }

    async fn filter_hello(&mut self, name: &HelloName) -> Result<(), SmtpReply> {
        if !self.input.unread().is_empty() {
            self.filter.on_early_talk(EarlyTalk::BeforeHelloReply).await?;
        }
        let tls = self.stream.as_ref().and_then(Stream::tls_info);
        let tls = tls.as_ref();
        self.filter.on_hello(HelloInfo { name, tls }).await
    }

    async fn on_starttls(&mut self) -> Result<(), SmtpSessionEnd> {
        self.flush().await?;
        let (Some(stream), Some(tls)) = (self.stream.take(), &self.endpoint.tls) else {
            return Err(SmtpSessionEnd::NoTls);
        };
        let encrypted = stream.start_tls(tls).await;
        self.stream = Some(encrypted.map_err(|_| SmtpSessionEnd::NoTls)?);
        self.hello = None;
        self.registration.mark_tls();
        self.session.tls_started();
        self.offer_mechanisms();
        self.deadlines.reset_command();
        Ok(())
    }

    /// Authenticated user.
    fn logged_in(&self) -> Option<&LoginAccount> {
        self.user.as_deref().filter(|_| self.relay_permission.is_none())
    }

    /// Client address to which per-client rate limits apply; `None` if the client is exempt.
    fn rate_limited_address(&self) -> Option<IpAddr> {
        self.endpoint.limiter.client_prefix(self.peer.ip())
    }

    fn ip(&self) -> Option<IpAddr> {
        self.peer.ip()
    }

    /// True for a client on this machine.
    fn is_local_client(&self) -> bool {
        self.ip().is_none_or(|ip| ip.is_loopback())
    }
}

/// Name of the command behind an event.
fn command_name(event: &SmtpSessionEvent) -> &'static str {
    match event {
        SmtpSessionEvent::Hello { .. } => "EHLO",
        SmtpSessionEvent::StartTls => "STARTTLS",
        SmtpSessionEvent::Auth { .. }
        | SmtpSessionEvent::AuthResponse(_)
        | SmtpSessionEvent::AuthCancelled => "AUTH",
        SmtpSessionEvent::Mail(_) => "MAIL",
        SmtpSessionEvent::Rcpt(_) => "RCPT",
        SmtpSessionEvent::MessageStart
        | SmtpSessionEvent::MessageEnd { .. }
        | SmtpSessionEvent::MessageRefused(_) => "DATA",
        SmtpSessionEvent::Reset => "RSET",
        SmtpSessionEvent::Close(_) => "QUIT",
    }
}
