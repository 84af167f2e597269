//! An IMAP connection: greeting, login, and the exchange of commands and responses.

use std::{collections::VecDeque, fmt, time::Duration};

use imap_next::{
    Interrupt, State,
    client::{Client, Error, Event, Options},
};
use tracing::{Dispatch, dispatcher};

use super::{
    command::Command,
    lenient,
    response::{Code, Response, Status, StatusKind},
    strict,
};
use crate::{
    ClientError, Endpoint, Forwarding, Login, RawConnection, Result, Security,
    connection::{Connection, establish, line_length, unusable},
    login::Credentials,
};

/// Largest response, and thus message, that is read. One response is in memory at a time.
pub const RESPONSE_BYTES_MAX: u32 = 512 << 20;

/// Maximum number of untagged responses collected per call: ten times the mailboxes of the largest
/// accounts. FETCH responses are streamed instead.
pub(super) const RESPONSES_MAX: usize = 1_000_000;

/// Maximum commands in flight. Their responses must fit into the socket's buffers while we write.
const PIPELINE_DEPTH: usize = 32;

/// Largest literal that LITERAL- allows without a round trip (RFC 7888 §5).
const LITERAL_MINUS_BYTES_MAX: usize = 4096;

/// A connection to an IMAP server. Every method can fail with any [`ClientError`].
pub struct ImapClient {
    connection: Connection,
    receiver: Client,
    /// Responses that arrived while a literal waited for its continuation request.
    backlog: VecDeque<Response>,
    capabilities: Vec<String>,
    is_exchange: bool,
    tag_count: u64,
    /// False from the start of a command to its completion, so also after a failure in between.
    pub(super) idle: bool,
    /// Until a mailbox is opened, the receiver gets one line at a time. It then holds nothing that
    /// STARTTLS must reject or a proxy must pass on.
    pub(super) read_ahead: bool,
    /// Name of the selected mailbox.
    pub(super) selected: Option<Vec<u8>>,
    /// True if the selected mailbox has mod-sequences.
    pub(super) has_modseq: bool,
}

/// Responses to pipelined commands.
pub(super) struct Replies {
    pub(super) untagged: Vec<Response>,
    /// The tagged response to each command, in their order.
    pub(super) completions: Vec<Status>,
}

impl ImapClient {
    /// Connects, starts TLS, learns the capabilities and passes on the client's address. Every
    /// failure is temporary.
    pub async fn connect(endpoint: &Endpoint) -> Result<ImapClient> {
        establish(endpoint, async {
            let connection = Connection::open(endpoint).await?;
            let mut client = ImapClient::new(connection, RESPONSE_BYTES_MAX);
            client.read_greeting().await?;
            if let Security::StartTls(trust) = &endpoint.security {
                let started = client.run(Command::new("STARTTLS")).await;
                started.map_err(|error| error.into_outage("STARTTLS refused"))?;
                client.connection = client.connection.start_tls(endpoint, trust).await?;
                // RFC 9051 §6.2.1.
                client.capabilities.clear();
            }
            client.learn_capabilities().await?;
            if let Forwarding::Xclient(origin) = &endpoint.forwarding
                && client.has_capability("ID")
            {
                // A server may refuse it, as it may ignore it.
                client.run_all(vec![Command::new(&origin.id())]).await?;
            }
            Ok(client)
        })
        .await
    }

    /// Logs in. Only rejected credentials result in [`ClientError::LoginRefused`].
    pub async fn login(&mut self, login: &Login) -> Result<()> {
        let result = self.authenticate(login.credentials().await?).await;
        if login.should_retry(&result) {
            return self.authenticate(login.credentials().await?).await;
        }
        result
    }

    /// The server's current capabilities.
    pub fn capabilities(&self) -> &[String] {
        &self.capabilities
    }

    /// True if the server has this capability, ignoring case.
    pub fn has_capability(&self, wanted: &str) -> bool {
        (self.capabilities.iter()).any(|name| name.eq_ignore_ascii_case(wanted))
    }

    /// True if the server has [Gmail's extensions](https://developers.google.com/workspace/gmail/imap/imap-extensions).
    pub fn is_gmail(&self) -> bool {
        self.has_capability("X-GM-EXT-1")
    }

    /// True if the server greeted as Exchange or Microsoft 365. No capability shows that.
    pub fn is_exchange(&self) -> bool {
        self.is_exchange
    }

    /// False once the connection is lost, or a call or a [`Fetch`](super::Fetch) was dropped before
    /// its end. The caller must then connect again.
    pub fn is_usable(&self) -> bool {
        self.idle
    }

    /// Replaces the timeout of each read and write.
    pub fn set_timeout(&mut self, timeout: Duration) {
        self.connection.set_timeout(timeout);
    }

    /// Sends NOOP. Returns true if the server reports a change of the selected mailbox.
    pub async fn noop(&mut self) -> Result<bool> {
        let (untagged, _) = self.run(Command::new("NOOP")).await?;
        Ok(untagged.iter().any(|response| {
            matches!(response, Response::Exists(_) | Response::Fetch(_) | Response::Changed)
        }))
    }

    /// Logs out, ignoring errors.
    pub async fn logout(mut self) {
        let _ = self.run(Command::new("LOGOUT")).await;
    }

    /// Hands the connection over to a proxy. Must be called before any mailbox is opened.
    pub fn into_raw(self) -> RawConnection {
        assert!(!self.read_ahead, "the receiver may hold unread input");
        self.connection.into_raw()
    }

    pub(crate) fn new(connection: Connection, response_bytes_max: u32) -> ImapClient {
        let mut options = Options::default();
        options.crlf_relaxed = true;
        options.max_response_size = response_bytes_max;
        // It is read as an ordinary response, so that the lenient reader applies to it too.
        options.discard_greeting = true;
        ImapClient {
            connection,
            receiver: Client::new(options),
            backlog: VecDeque::new(),
            capabilities: Vec::new(),
            is_exchange: false,
            tag_count: 0,
            idle: true,
            read_ahead: false,
            selected: None,
            has_modseq: false,
        }
    }

    pub(crate) async fn read_greeting(&mut self) -> Result<()> {
        match self.receive().await? {
            Response::Status(status) if status.kind == StatusKind::Ok => {
                self.is_exchange = status.text.contains("Microsoft Exchange");
                Ok(())
            }
            // It would bypass STARTTLS, and open an account that we did not choose.
            Response::Status(status) if status.kind == StatusKind::PreAuth => {
                Err(ClientError::Temporary("unexpected PREAUTH greeting".to_owned()))
            }
            Response::Status(status) => Err(status.error()),
            Response::Unreadable(start) => Err(ClientError::unexpected("IMAP", start.as_bytes())),
            _ => Err(ClientError::Temporary("not an IMAP server".to_owned())),
        }
    }

    async fn learn_capabilities(&mut self) -> Result<()> {
        if self.capabilities.is_empty() {
            let result = self.run(Command::new("CAPABILITY")).await;
            result.map_err(|error| error.into_outage("CAPABILITY failed"))?;
        }
        Ok(())
    }

    async fn authenticate(&mut self, credentials: Credentials) -> Result<()> {
        let has_plain = self.has_capability("AUTH=PLAIN");
        let fallback = credentials.fallback.as_ref().filter(|_| !has_plain);
        // RFC 9051 §6.2.3: the password must not even be sent.
        if fallback.is_some() && self.has_capability("LOGINDISABLED") {
            let text = "the server accepts no password on this connection; it may require TLS";
            return Err(ClientError::Temporary(text.to_owned()));
        }
        let initial_response = self.has_capability("SASL-IR");
        self.begin()?;
        let mut pending = None;
        let command = match fallback {
            Some((name, password)) => Command::new("LOGIN")
                .argument(name.as_bytes())
                .argument(password.expose().as_bytes()),
            None => {
                let command = Command::new("AUTHENTICATE ").raw(credentials.mechanism);
                if initial_response {
                    command.raw(" ").raw(credentials.response.expose())
                } else {
                    pending = Some(credentials.response.expose());
                    command
                }
            }
        };
        let tag = self.send(&command).await?;
        let before = std::mem::take(&mut self.capabilities);
        let mut challenges = 0;
        let status = loop {
            match self.next_response().await? {
                // XOAUTH2 reports its failure in a further challenge, and expects an empty line.
                Response::Continue if challenges < 2 => {
                    challenges += 1;
                    let line = pending.take().unwrap_or("");
                    self.connection.write_line(line).await?;
                }
                Response::Continue => return Err(ClientError::unexpected("IMAP", b"+")),
                Response::Status(status) if status.tag.as_ref() == Some(&tag) => break status,
                _ => {}
            }
        };
        self.idle = true;
        if status.kind == StatusKind::Ok {
            return self.learn_capabilities().await;
        }
        self.capabilities = before;
        Err(match status.kind {
            StatusKind::No => status.error().at_login(),
            _ => status.error().into_outage("login failed"),
        })
    }

    /// Runs a command. Returns its untagged responses, and the code of its OK.
    pub(super) async fn run(
        &mut self,
        command: Command<'_>,
    ) -> Result<(Vec<Response>, Option<Code>)> {
        let mut replies = self.run_all(vec![command]).await?;
        let code = replies.completions.remove(0).into_result()?;
        Ok((replies.untagged, code))
    }

    /// Runs commands in a pipeline (RFC 9051 §5.5). Fails only if the connection does.
    pub(super) async fn run_all(&mut self, commands: Vec<Command<'_>>) -> Result<Replies> {
        self.begin()?;
        let (mut untagged, mut completions) = (Vec::new(), Vec::new());
        for window in commands.chunks(PIPELINE_DEPTH) {
            let mut pending = Vec::new();
            for command in window {
                pending.push((self.send(command).await?, None));
            }
            while pending.iter().any(|(_, completion)| completion.is_none()) {
                match self.next_response().await? {
                    Response::Status(status) if status.tag.is_some() => {
                        let mut slots = pending.iter_mut();
                        match slots.find(|(tag, _)| status.tag.as_ref() == Some(tag)) {
                            Some((_, completion)) => *completion = Some(status),
                            None => return Err(unknown_tag()),
                        }
                    }
                    Response::Other | Response::Continue => {}
                    _ if untagged.len() >= RESPONSES_MAX => return Err(too_many_responses()),
                    response => untagged.push(response),
                }
            }
            completions.extend(pending.into_iter().filter_map(|(_, completion)| completion));
        }
        self.idle = true;
        Ok(Replies { untagged, completions })
    }

    pub(super) fn begin(&mut self) -> Result<()> {
        match std::mem::replace(&mut self.idle, false) {
            true => Ok(()),
            false => Err(unusable()),
        }
    }

    /// Queues a command, and returns its tag.
    pub(super) async fn send(&mut self, command: &Command<'_>) -> Result<String> {
        self.tag_count += 1;
        let tag = format!("m{}", self.tag_count);
        self.connection.write(format!("{tag} ").as_bytes()).await?;
        for (text, literal) in &command.literals {
            let length = literal.len();
            let synchronizing = !(self.has_capability("LITERAL+")
                || (self.has_capability("LITERAL-") && length <= LITERAL_MINUS_BYTES_MAX));
            let plus = if synchronizing { "" } else { "+" };
            self.connection.write(text).await?;
            let announcement = format!("{{{length}{plus}}}");
            self.connection.write_line(&announcement).await?;
            if synchronizing && !self.await_continuation(&tag).await? {
                return Ok(tag);
            }
            self.connection.write(literal).await?;
        }
        self.connection.write(&command.tail).await?;
        self.connection.write(b"\r\n").await?;
        Ok(tag)
    }

    /// Returns false if the server completes the command instead (RFC 9051 §2.2.1).
    async fn await_continuation(&mut self, tag: &str) -> Result<bool> {
        while self.backlog.len() < RESPONSES_MAX {
            let response = self.receive().await?;
            let refused = match &response {
                Response::Continue => return Ok(true),
                Response::Status(status) => status.tag.as_deref() == Some(tag),
                _ => false,
            };
            self.backlog.push_back(response);
            if refused {
                return Ok(false);
            }
        }
        Err(too_many_responses())
    }

    pub(super) async fn next_response(&mut self) -> Result<Response> {
        match self.backlog.pop_front() {
            Some(response) => Ok(response),
            None => self.receive().await,
        }
    }

    /// Reads a response from the connection. BYE is an error.
    async fn receive(&mut self) -> Result<Response> {
        let response = loop {
            // imap-next would log every message at the level TRACE.
            match dispatcher::with_default(&Dispatch::none(), || self.receiver.next()) {
                Ok(Event::DataReceived { data }) => break strict::data(data),
                Ok(Event::StatusReceived { status }) => break strict::status(status),
                Ok(Event::ContinuationRequestReceived { .. }) => break Response::Continue,
                Ok(_) => {}
                Err(Interrupt::Error(
                    Error::MalformedMessage { discarded_bytes }
                    | Error::ExpectedCrlfGotLf { discarded_bytes },
                )) => break lenient::response(discarded_bytes.declassify(), false),
                Err(Interrupt::Error(Error::ResponseTooLong { discarded_bytes })) => {
                    break lenient::response(discarded_bytes.declassify(), true);
                }
                Err(Interrupt::Io(_)) => {
                    let input = self.connection.fill().await?;
                    let count = match self.read_ahead {
                        true => input.len(),
                        false => line_length(input),
                    };
                    self.receiver.enqueue_input(&input[..count]);
                    self.connection.consume(count);
                }
            }
        };
        match &response {
            Response::Status(status) if status.kind == StatusKind::Bye => {
                return Err(status.error().into_outage("the server closed the connection"));
            }
            // Microsoft 365 answers every further command of this connection in the same way.
            Response::Status(status)
                if status.kind == StatusKind::Bad && status.text.contains("but not connected") =>
            {
                return Err(ClientError::Temporary(status.text.clone()));
            }
            Response::Capability(list)
            | Response::Status(Status { code: Some(Code::Capability(list)), .. }) => {
                self.capabilities.clone_from(list)
            }
            _ => {}
        }
        Ok(response)
    }
}

impl fmt::Debug for ImapClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ImapClient").finish_non_exhaustive()
    }
}

pub(super) fn unknown_tag() -> ClientError {
    ClientError::Temporary("the server sent a response with an unknown tag".to_owned())
}

pub(super) fn too_many_responses() -> ClientError {
    ClientError::Temporary(format!(
        "the server sent more than {RESPONSES_MAX} responses to one command"
    ))
}
