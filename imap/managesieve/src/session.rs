//! A session from greeting to close: reads requests, checks the state, and dispatches commands.

use std::{fmt, io, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use mailrook_auth::LoginServices;
use mailrook_imap_server::{
    BackendProxy, BackendSession, BufferedStream, ClientInfo, InputError, MailAccessSettings,
    MailClientConnection, end_reason_text, log_forced_close,
};
use mailrook_net::SessionEndReason;
use mailrook_sieve::{CAPABILITIES, NOTIFY_METHODS};
use mailrook_sieve_store::{SieveError, SieveStore};
use mailrook_store_api::AccountDirectory;
use mailrook_store_api::call_context::{StallObserver, with_stall_observer};
use mailrook_types::{AccountId, Address};

use crate::{
    command::Command,
    framing::{Frame, Framer, LiteralLimits},
    response::{Response, TRY_LATER, write_string},
    scripts,
};

/// Number of consecutive bad commands after which the client is disconnected; as many as in IMAP.
const BAD_COMMANDS_MAX: u32 = 20;

/// Services and settings shared by all ManageSieve sessions.
pub struct ManageSieveContext {
    /// Scripts of all accounts.
    pub scripts: SieveStore,
    /// Directory in which logins are looked up.
    pub directory: Arc<dyn AccountDirectory>,
    /// Login services, shared with the other protocols.
    pub logins: LoginServices,
    /// Proxy for users whose mail is on an external back end.
    pub proxy: Option<Arc<dyn BackendProxy>>,
    /// Timeouts. IMAP's idle timeout applies, as both RFCs require at least 30 minutes.
    pub settings: MailAccessSettings,
}

/// Runs one ManageSieve session to completion.
pub fn serve_managesieve(
    client: MailClientConnection,
    context: Arc<ManageSieveContext>,
) -> BoxFuture<'static, ()> {
    Box::pin(serve_managesieve_unboxed(client, context))
}

async fn serve_managesieve_unboxed(client: MailClientConnection, context: Arc<ManageSieveContext>) {
    let (stream, client) = ClientInfo::from_connection(client, &context.settings);
    let observer = StallObserver::new(client.registration.stall_recorder());
    let overdue = client.end_signal.clone().wait_until_overdue();
    let mut session = Session {
        context,
        stream,
        client,
        framer: Framer::default(),
        owner: None,
        bad_commands: 0,
    };
    let end = tokio::select! {
        biased;
        end = with_stall_observer(observer, session.run()) => end,
        // BYE cannot be sent in the middle of a response.
        () = overdue => {
            log_forced_close(&session.stream);
            return;
        }
    };
    match end {
        SessionEnd::Respond(last) => last.write(session.stream.output()),
        SessionEnd::Proxied(backend) => {
            Response::ok("logged in").write(session.stream.output());
            let idle_timeout = session.context.settings.imap.idle_timeout.0;
            let relay = Box::pin(session.client.relay(session.stream, backend, idle_timeout));
            return relay.await;
        }
        SessionEnd::Connection(error) => tracing::debug!(%error, "the connection failed"),
    }
    session.stream.close().await;
}

/// ManageSieve session.
pub(crate) struct Session {
    pub(crate) context: Arc<ManageSieveContext>,
    pub(crate) stream: BufferedStream,
    pub(crate) client: ClientInfo,
    framer: Framer,
    /// Account whose scripts are managed; `None` before login.
    pub(crate) owner: Option<Owner>,
    bad_commands: u32,
}

/// Account that is logged in.
pub(crate) struct Owner {
    pub(crate) account: AccountId,
    pub(crate) address: Address,
    /// Script that the client last asked to delete, whether or not it existed.
    pub(crate) deleted: Option<String>,
}

/// Reason why a session ends.
pub(crate) enum SessionEnd {
    /// The client gets this last response.
    Respond(Response),
    /// The connection is broken.
    Connection(io::Error),
    /// An external back end has accepted the login, and serves the rest of the session.
    Proxied(Box<dyn BackendSession>),
}

impl Session {
    async fn run(&mut self) -> SessionEnd {
        self.capabilities("Mailrook ready").write(self.stream.output());
        loop {
            if let Err(end) = self.answer_request().await {
                return end;
            }
        }
    }

    async fn answer_request(&mut self) -> Result<(), SessionEnd> {
        let response = match self.read(self.context.settings.imap.idle_timeout.0).await? {
            Frame::Request(tokens) => match Command::parse(tokens) {
                Ok(command) => {
                    self.client.registration.begin_command(command.name());
                    // Boxed, so that an idle session stays small.
                    let response = Box::pin(self.execute(command)).await;
                    self.client.registration.end_command();
                    response?
                }
                Err(text) => self.bad_command(Response::no(text))?,
            },
            Frame::Malformed(text) => self.bad_command(Response::no(text))?,
            Frame::TooLarge => {
                let error = SieveError::TooLarge(self.context.scripts.config().script_size_max.0);
                self.bad_command(scripts::refusal(&error))?
            }
            Frame::LiteralOverflow | Frame::LineOverflow => {
                return Err(Response::bye("request too long").into());
            }
        };
        response.write(self.stream.output());
        Ok(self.stream.flush_if_large().await?)
    }

    /// Reads the next request. The client may pause for up to `max_wait`; before login, the login
    /// deadline also applies.
    pub(crate) async fn read(&mut self, max_wait: Duration) -> Result<Frame, SessionEnd> {
        // Pipelined commands must not outlast a revocation.
        if let Some(reason) = self.client.end_signal.reason() {
            return Err(reason.into());
        }
        let has_login = self.owner.is_some();
        let limits = match has_login {
            true => LiteralLimits::after_login(self.context.scripts.config().script_size_max.0),
            false => LiteralLimits::BEFORE_LOGIN,
        };
        loop {
            let (used, frame) = self.framer.next(self.stream.input(), limits);
            self.stream.consume(used);
            if let Some(frame) = frame {
                return Ok(frame);
            }
            let input = self.client.await_input(&mut self.stream, max_wait, has_login);
            input.await?;
        }
    }

    async fn execute(&mut self, command: Command) -> Result<Response, SessionEnd> {
        tracing::trace!(command = command.name(), "command");
        let response = match (command, self.owner.as_mut()) {
            (Command::Logout, _) => return Err(Response::ok("logged out").into()),
            (Command::Capability, _) => self.capabilities("capabilities listed"),
            (Command::Noop(None), _) => Response::ok("done"),
            (Command::Noop(Some(tag)), _) => Response::ok("done").with_tag(tag),
            (Command::StartTls, None) => self.start_tls().await?,
            (Command::Authenticate(mechanism, initial), None) => {
                self.authenticate(&mechanism, initial).await?
            }
            (Command::StartTls | Command::Authenticate(..), Some(_)) => {
                return self.bad_command(Response::no("already logged in"));
            }
            (Command::Unauthenticate, Some(_)) => self.unauthenticate(),
            (Command::Script(command), Some(owner)) => {
                let store = &self.context.scripts;
                let done = scripts::execute(command, store, owner, self.stream.output()).await;
                done.unwrap_or_else(|error| scripts::refusal(&error))
            }
            (Command::Unauthenticate | Command::Script(_), None) => {
                return self.bad_command(Response::no("log in first"));
            }
        };
        self.bad_commands = 0;
        Ok(response)
    }

    fn bad_command(&mut self, refusal: Response) -> Result<Response, SessionEnd> {
        self.bad_commands += 1;
        if self.bad_commands >= BAD_COMMANDS_MAX {
            return Err(Response::bye("too many bad commands").into());
        }
        Ok(refusal)
    }

    /// Writes the capabilities (RFC 5804 §1.7), and returns the response that ends them.
    pub(crate) fn capabilities(&mut self, text: &'static str) -> Response {
        let redirects_max = self.context.scripts.config().redirects_max;
        let mut lines = vec![
            ("IMPLEMENTATION", Some("Mailrook".to_owned())),
            ("SIEVE", Some(CAPABILITIES.join(" "))),
            ("NOTIFY", Some(NOTIFY_METHODS.join(" "))),
            ("MAXREDIRECTS", Some(redirects_max.to_string())),
            ("SASL", Some(self.offered_mechanisms().join(" "))),
        ];
        if let Some(owner) = &self.owner {
            lines.push(("OWNER", Some(owner.address.to_string())));
        } else if self.client.starttls.is_some() && !self.stream.is_tls() {
            lines.push(("STARTTLS", None));
        }
        lines.extend([("UNAUTHENTICATE", None), ("VERSION", Some("1.0".to_owned()))]);
        let output = self.stream.output();
        for (name, value) in lines {
            write_string(output, name.as_bytes());
            if let Some(value) = value {
                output.push(b' ');
                write_string(output, value.as_bytes());
            }
            output.extend_from_slice(b"\r\n");
        }
        Response::ok(text)
    }
}

impl From<Response> for SessionEnd {
    fn from(last: Response) -> SessionEnd {
        SessionEnd::Respond(last)
    }
}

impl From<io::Error> for SessionEnd {
    fn from(error: io::Error) -> SessionEnd {
        SessionEnd::Connection(error)
    }
}

impl From<SessionEndReason> for SessionEnd {
    fn from(reason: SessionEndReason) -> SessionEnd {
        let last = Response::bye(end_reason_text(&reason).to_owned());
        SessionEnd::Respond(match reason {
            SessionEndReason::ServerShutdown => last.with_code(TRY_LATER),
            SessionEndReason::EndedByAdmin(_) => last,
        })
    }
}

impl From<InputError> for SessionEnd {
    fn from(error: InputError) -> SessionEnd {
        match error {
            InputError::Terminated(reason) => reason.into(),
            InputError::Connection(error) => error.into(),
            InputError::IdleTimeout => Response::bye("idle for too long").into(),
        }
    }
}

impl fmt::Debug for ManageSieveContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ManageSieveContext").finish_non_exhaustive()
    }
}
