//! POP3 sessions (RFC 1939, RFC 2449, RFC 2595, RFC 5034, RFC 6856).
//!
//! A session may lock the maildrop, lists INBOX once, and atomically removes deleted messages at
//! QUIT. `maildrop` holds the message list and `lock` the lock. `authorization` implements the
//! commands before login and `transaction` those after it. `retrieve` sends messages, and
//! `pipeline` reads ahead.

mod authorization;
mod lock;
mod maildrop;
mod pipeline;
mod retrieve;
mod transaction;
mod uidls;

use std::{io, pin::pin, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use mailrook_imap_proto::pop3::{
    Pop3Command, Pop3Framer, Pop3FramerEvent, Pop3ParseError, Pop3ReplyWriter, Pop3ResponseCode,
    Pop3State,
};
use mailrook_net::SessionEndReason;
use mailrook_store_api::StoreError;
use mailrook_store_api::call_context::{SharedBarrier, StallObserver, with_stall_observer};

#[cfg(test)]
pub(crate) use self::lock::WAIT_MAX as LOCK_WAIT_MAX;
use self::maildrop::Maildrop;
pub(crate) use self::maildrop::MaildropCache;
use crate::{
    BackendSession, MailAccessContext, MailClientConnection,
    account::LoggedInAccount,
    buffered_stream::BufferedStream,
    client_info::{ClientInfo, InputError},
    command_result::{end_reason_text, log_forced_close},
};

/// Number of consecutive bad commands after which the client is disconnected; as many as in IMAP.
const BAD_COMMANDS_MAX: u32 = 20;

/// POP3 session.
struct Pop3Session {
    context: Arc<MailAccessContext>,
    stream: BufferedStream,
    framer: Pop3Framer,
    /// Name given by USER, until PASS.
    user: Option<String>,
    /// Account and maildrop after login. Boxed, because many sessions never log in.
    transaction: Option<Box<TransactionState>>,
    client_info: ClientInfo,
}

/// Data of a session in the transaction state.
struct TransactionState {
    account: LoggedInAccount,
    maildrop: Maildrop,
    pipeline: pipeline::Pipeline,
}

/// Reason why a session ends.
#[derive(Debug)]
enum SessionEnd {
    /// QUIT was answered.
    Quit,
    /// The connection is broken.
    Connection(io::Error),
    /// The client gets an error, and no message is removed.
    Refused(Pop3ResponseCode, &'static str),
    /// The server is shutting down, or an administrator terminated the session. No message is
    /// removed.
    Terminated(SessionEndReason),
    /// Sending a message was interrupted. The client would treat any further output as part of the
    /// message.
    MessageInterrupted(StoreError),
    /// An external back end has accepted the login and serves the rest of the session. The login
    /// has already been answered.
    Proxied(Box<dyn BackendSession>),
}

impl From<io::Error> for SessionEnd {
    fn from(error: io::Error) -> SessionEnd {
        SessionEnd::Connection(error)
    }
}

/// Error reply: an optional response code and a text.
struct ErrorReply {
    code: Option<Pop3ResponseCode>,
    text: &'static str,
}

impl ErrorReply {
    fn new(text: &'static str) -> ErrorReply {
        ErrorReply { code: None, text }
    }

    fn with_code(code: Pop3ResponseCode, text: &'static str) -> ErrorReply {
        let code = Some(code);
        ErrorReply { code, text }
    }

    /// Maps a store error to a reply (RFC 3206 §4).
    fn from_store_error(error: &StoreError) -> ErrorReply {
        tracing::warn!(%error, "the store could not execute a command");
        match error {
            StoreError::Damaged(_) => ErrorReply::with_code(
                Pop3ResponseCode::SysPerm,
                "the data is damaged on the server's disk; if this persists, the administrator can restore it from a backup",
            ),
            StoreError::Internal(_) => ErrorReply::with_code(
                Pop3ResponseCode::SysPerm,
                "internal error, see the server log",
            ),
            _ => ErrorReply::with_code(
                Pop3ResponseCode::SysTemp,
                "the mail store is temporarily unavailable, try again later",
            ),
        }
    }
}

/// Runs one POP3 session to completion.
pub fn serve_pop3(
    client: MailClientConnection,
    context: Arc<MailAccessContext>,
) -> BoxFuture<'static, ()> {
    Box::pin(drive_session(client, context))
}

async fn drive_session(client: MailClientConnection, context: Arc<MailAccessContext>) {
    // A client that loses its network would keep the maildrop locked, and lock itself out when it
    // reconnects.
    let stream = &client.connection.stream;
    stream.give_up_silent_peer_after(context.settings.write_timeout);
    let mut session = Pop3Session::new(client, context);
    session.writer().ok("Mailrook ready");
    let observer = StallObserver::new(session.client_info.registration.stall_recorder());
    let overdue = session.client_info.end_signal.clone().wait_until_overdue();
    let end = tokio::select! {
        biased;
        end = with_stall_observer(observer, SharedBarrier::scope(session.run())) => end,
        // An error reply cannot be sent in the middle of a response.
        () = overdue => {
            log_forced_close(&session.stream);
            return;
        }
    };
    match end {
        SessionEnd::Quit => {}
        SessionEnd::Proxied(backend) => {
            let idle_timeout = session.context.settings.pop3.idle_timeout.0;
            let relay = Box::pin(session.client_info.relay(session.stream, backend, idle_timeout));
            return relay.await;
        }
        SessionEnd::Connection(error) => tracing::debug!(%error, "the connection failed"),
        SessionEnd::Refused(code, text) => session.writer().err(Some(code), text),
        SessionEnd::Terminated(end_reason) => {
            let text = end_reason_text(&end_reason);
            session.writer().err(Some(Pop3ResponseCode::SysTemp), text);
        }
        SessionEnd::MessageInterrupted(error) => {
            tracing::warn!(%error, "cannot read the rest of a message; closing the connection");
        }
    }
    // Release the lock before the client sees the session end.
    if let Some(open) = session.transaction.take() {
        Box::pin(open.close(&*session.context.store)).await;
    }
    session.stream.close().await;
}

impl Pop3Session {
    fn new(client: MailClientConnection, context: Arc<MailAccessContext>) -> Pop3Session {
        let (stream, client) = ClientInfo::from_connection(client, &context.settings);
        Pop3Session {
            stream,
            framer: Pop3Framer::new(),
            user: None,
            transaction: None,
            client_info: client,
            context,
        }
    }

    fn writer(&mut self) -> Pop3ReplyWriter<'_> {
        Pop3ReplyWriter::new(self.stream.output())
    }

    fn state(&self) -> Pop3State {
        match self.transaction {
            None => Pop3State::Authorization,
            Some(_) => Pop3State::Transaction,
        }
    }

    async fn run(&mut self) -> SessionEnd {
        let mut bad_commands = 0;
        loop {
            let event = match self.event(self.context.settings.pop3.idle_timeout.0).await {
                Ok(event) => event,
                Err(end) => return end,
            };
            let good = matches!(&event, Pop3FramerEvent::Command(command) if command.is_permitted_in(self.state()));
            bad_commands = if good { 0 } else { bad_commands + 1 };
            let done = match event {
                Pop3FramerEvent::Command(command) => {
                    self.client_info.registration.begin_command(command.name());
                    let done = Box::pin(self.execute_command(command)).await;
                    self.client_info.registration.end_command();
                    done
                }
                Pop3FramerEvent::Bad(error) => {
                    self.refuse_line(&error);
                    Ok(())
                }
                Pop3FramerEvent::Close => {
                    Err(SessionEnd::Refused(Pop3ResponseCode::SysPerm, "line too long"))
                }
                // The framer returns this event only when AUTH expects it.
                Pop3FramerEvent::AuthResponse(_) => {
                    Err(SessionEnd::Refused(Pop3ResponseCode::SysPerm, "internal error"))
                }
            };
            if let Err(end) = done {
                return end;
            }
            if bad_commands >= BAD_COMMANDS_MAX {
                return SessionEnd::Refused(Pop3ResponseCode::SysPerm, "too many bad commands");
            }
            // Replies to pipelined commands are sent together (RFC 2449 §6.6), unless they are
            // large.
            if let Err(error) = self.stream.flush_if_large().await {
                return error.into();
            }
        }
    }

    /// Waits up to `max_wait` for the next event. Before login, the login deadline also applies.
    async fn event(&mut self, max_wait: Duration) -> Result<Pop3FramerEvent, SessionEnd> {
        loop {
            let (used, event) = self.framer.next(self.stream.input());
            self.stream.consume(used);
            if let Some(event) = event {
                return Ok(event);
            }
            if self.stream.input().is_empty() {
                self.await_input(max_wait).await?;
            }
        }
    }

    async fn await_input(&mut self, max_wait: Duration) -> Result<(), SessionEnd> {
        let has_login = self.transaction.is_some();
        let input = self.client_info.await_input(&mut self.stream, max_wait, has_login);
        let input = pin!(input);
        let input = match self.transaction.as_deref_mut() {
            Some(open) => open.pipeline.wait_for(input).await,
            None => input.await,
        };
        input.map_err(|error| match error {
            InputError::Terminated(end_reason) => SessionEnd::Terminated(end_reason),
            InputError::Connection(error) => SessionEnd::Connection(error),
            // RFC 1939 §3: no message is removed.
            InputError::IdleTimeout => {
                SessionEnd::Refused(Pop3ResponseCode::SysTemp, "idle for too long")
            }
        })
    }

    fn refuse_line(&mut self, error: &Pop3ParseError) {
        self.writer().err(None, &error.to_string());
    }

    fn refuse(&mut self, refused: &ErrorReply) {
        self.writer().err(refused.code, refused.text);
    }

    async fn execute_command(&mut self, command: Pop3Command) -> Result<(), SessionEnd> {
        tracing::trace!(command = command.name(), "command");
        if !command.is_permitted_in(self.state()) {
            let text = match self.state() {
                Pop3State::Authorization => "log in first",
                Pop3State::Transaction => "already logged in",
            };
            self.writer().err(None, text);
            return Ok(());
        }
        match command {
            Pop3Command::Capa => self.capa(),
            Pop3Command::User(user) => self.user(user),
            Pop3Command::Pass(password) => self.pass(&password).await?,
            Pop3Command::Auth { mechanism: Some(mechanism), initial_response } => {
                self.auth(&mechanism, initial_response).await?
            }
            Pop3Command::Auth { mechanism: None, .. } => self.mechanisms(),
            Pop3Command::Stls => self.stls().await?,
            Pop3Command::Apop => self.writer().err(None, "APOP is not supported"),
            Pop3Command::Utf8 => self.writer().ok("UTF-8 enabled"),
            Pop3Command::Lang => self.writer().err(None, "only one language is supported"),
            Pop3Command::Quit => return Err(self.quit().await),
            Pop3Command::Noop => self.writer().ok(""),
            Pop3Command::Stat => self.stat(),
            Pop3Command::List(message) => self.list(message).await?,
            Pop3Command::Uidl(message) => self.uidl(message).await?,
            Pop3Command::Retr(message) => self.retrieve(message, None).await?,
            Pop3Command::Top { message, lines } => self.retrieve(message, Some(lines)).await?,
            Pop3Command::Dele(message) => self.dele(message),
            Pop3Command::Rset => self.rset(),
        }
        Ok(())
    }
}
