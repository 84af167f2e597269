//! Direct submission: mail from users who authenticated outside SMTP, through the website's JMAP
//! API.
//!
//! The message goes through an in-memory SMTP session like any other submission, so the same rules
//! apply: allowed sender addresses, sending limits, header fixes and signing.

use std::{fmt, io, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
use mailrook_mime::encode_binary_parts;
use mailrook_net::{
    ClientConnection, ConnectionLimiter, ConnectionLimits, PeerAddress, SessionId, ShutdownSignal,
    Stream,
};
use mailrook_smtp_proto::{EnhancedCode, ReplyCode, SmtpReply, SmtpServiceKind};
use mailrook_store_api::{StoreFuture, meta::LoginAccount, shard::DeduplicationKey};
use mailrook_types::{Address, ReversePath, Timestamp};
use tokio::{
    io::{AsyncWriteExt, BufReader},
    time::timeout,
};

use crate::{SmtpEndpoint, SmtpServer, policy, read_reply};

/// Timeout for a submission. It is longer than the store waits for a shard without a leader.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Buffer size of the in-memory session, in each direction.
const BUFFER_LEN: usize = 64 << 10;

/// Message from a user who authenticated outside SMTP.
#[derive(Clone, Debug)]
pub struct DirectSubmission {
    /// Authenticated user who submits the message.
    pub user: Box<LoginAccount>,
    /// Sender, with parameters of MAIL (`RET=HDRS`).
    pub sender: (ReversePath, Vec<String>),
    /// Recipients, each with parameters of RCPT (`NOTIFY=NEVER`).
    pub recipients: Vec<(Address, Vec<String>)>,
    /// The message.
    pub message: Bytes,
    /// Idempotency key of the submission. It must be unique to this message.
    pub key: DeduplicationKey,
    /// Earliest delivery time; `None` to deliver immediately.
    pub release_at: Option<Timestamp>,
    /// Fencing check that runs just before the message is stored.
    pub fence: Option<Arc<dyn SubmissionFence>>,
}

/// Fencing check that stops a slow submission attempt after a retry of the same submission was
/// rejected.
pub trait SubmissionFence: fmt::Debug + Send + Sync {
    /// Called after all filters and checks. Returns true if the message may be stored.
    fn pass(&self) -> StoreFuture<'_, bool>;
}

impl DirectSubmission {
    /// Log and queue id of the message with this key. It is the same for every retry.
    pub fn log_id(key: &DeduplicationKey) -> String {
        let [a, b, c, d, e, ..] = key.0;
        format!("{:010x}.1", u64::from_be_bytes([0, 0, 0, a, b, c, d, e]))
    }
}

/// Parameters of a message submitted through JMAP rather than SMTP.
#[derive(Debug)]
pub(crate) struct DirectDelivery {
    pub(crate) key: DeduplicationKey,
    pub(crate) release_at: Option<Timestamp>,
    fence: Option<Arc<dyn SubmissionFence>>,
}

impl DirectDelivery {
    /// Defers the message unless its [`SubmissionFence`] allows this attempt to store it.
    pub(crate) async fn pass_fence(&self) -> Result<(), SmtpReply> {
        let Some(fence) = &self.fence else {
            return Ok(());
        };
        match fence.pass().await {
            Ok(true) => Ok(()),
            Ok(false) => Err(SmtpReply::new(
                ReplyCode::LocalError451,
                EnhancedCode::OTHER,
                "another attempt at this request was rejected: submit the message in a new request",
            )),
            Err(error) => Err(policy::store_unreachable(&error)),
        }
    }
}

/// Reason why a message was not accepted. After [`Self::Unavailable`], some recipients may still
/// get it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SubmissionRefusal {
    /// The user may not send from this address, or has exceeded a sending limit.
    Sender(String),
    /// These recipients were rejected. Includes the reply for the first one.
    Recipients(Vec<Address>, String),
    /// The message is not acceptable.
    Message(String),
    /// Deferred by a limit or policy; a retry may succeed.
    Deferred(String),
    /// The store did not respond, and may or may not have the message.
    Unavailable(String),
}

impl SmtpServer {
    /// Submits a message, and returns its log and queue id once it is stored.
    ///
    /// # Errors
    /// See [`SubmissionRefusal`].
    pub fn submit(
        &self,
        submission: DirectSubmission,
    ) -> BoxFuture<'_, Result<String, SubmissionRefusal>> {
        Box::pin(self.submit_unboxed(submission))
    }

    async fn submit_unboxed(
        &self,
        submission: DirectSubmission,
    ) -> Result<String, SubmissionRefusal> {
        let (ours, theirs) = Stream::duplex(BUFFER_LEN);
        let limiter = ConnectionLimiter::new(ConnectionLimits {
            login_timeout: None,
            ..ConnectionLimits::default()
        });
        let unavailable = |text: String| SubmissionRefusal::Unavailable(text);
        let permit = limiter.admit(None);
        let connection = ClientConnection {
            stream: theirs,
            peer: PeerAddress::Unix,
            id: SessionId::next(),
            permit: permit.map_err(|refusal| unavailable(format!("{refusal:?}")))?,
            shutdown: ShutdownSignal::never(),
        };
        let endpoint = Arc::new(SmtpEndpoint {
            name: "jmap",
            service: SmtpServiceKind::Submission,
            tls: None,
            implicit_tls: false,
            plaintext_auth: false,
            proxies: Vec::new(),
            limiter,
            drain_timeout: TIMEOUT,
        });
        let delivery = DirectDelivery {
            key: submission.key,
            release_at: submission.release_at,
            fence: submission.fence.clone(),
        };
        let session =
            self.run_direct_session(endpoint, connection, submission.user.clone(), delivery);
        // The session continues if the caller is dropped, so that a message is sent completely or
        // not at all.
        tokio::spawn(session);
        // Close without QUIT, so that the store keeps the submission's deduplication key.
        let answer = timeout(TIMEOUT, Conversation(BufReader::new(ours)).send(&submission)).await;
        match answer {
            Ok(Ok(answer)) => answer,
            Ok(Err(error)) => Err(unavailable(format!("the session ended early: {error}"))),
            Err(_) => Err(unavailable("the mail store is not responding".to_owned())),
        }
    }
}

/// Client side of the in-memory SMTP session.
struct Conversation(BufReader<Stream>);

impl Conversation {
    async fn send(
        &mut self,
        submission: &DirectSubmission,
    ) -> io::Result<Result<String, SubmissionRefusal>> {
        let DirectSubmission { sender: (sender, parameters), recipients, message, .. } = submission;
        let greeting = read_reply(&mut self.0).await?;
        if !greeting.starts_with('2') {
            return Ok(Err(refusal(greeting, SubmissionRefusal::Message)));
        }
        let hello = self.ask("EHLO localhost").await?;
        if !hello.starts_with('2') {
            return Ok(Err(refusal(hello, SubmissionRefusal::Message)));
        }
        let sender = match sender {
            ReversePath::Address(sender) => sender.to_string(),
            ReversePath::Null => String::new(),
        };
        let is_ascii =
            sender.is_ascii() && recipients.iter().all(|(to, _)| to.to_string().is_ascii());
        let utf8 = if is_ascii { "" } else { " SMTPUTF8" };
        // The session converts line endings, which would corrupt a binary part (RFC 6152 §3).
        let encoded = encode_binary_parts(message).map(Bytes::from);
        let message = encoded.as_ref().unwrap_or(message);
        let size = message.len();
        let parameters = joined(parameters);
        let mail = format!("MAIL FROM:<{sender}> SIZE={size} BODY=8BITMIME{utf8}{parameters}");
        let reply = self.ask(&mail).await?;
        if !reply.starts_with('2') {
            return Ok(Err(refusal(reply, SubmissionRefusal::Sender)));
        }
        let mut refused: Option<(Vec<Address>, String)> = None;
        for (to, parameters) in recipients {
            let parameters = joined(parameters);
            let reply = self.ask(&format!("RCPT TO:<{to}>{parameters}")).await?;
            match reply.as_bytes().first() {
                Some(b'2') => {}
                Some(b'5') => refused.get_or_insert_with(|| (Vec::new(), reply)).0.push(to.clone()),
                // All recipients get the message together.
                _ => return Ok(Err(temporary_refusal(reply))),
            }
        }
        if let Some((refused, reply)) = refused {
            return Ok(Err(SubmissionRefusal::Recipients(refused, reply)));
        }
        let stream = self.0.get_mut();
        let command = format!("BDAT {size} LAST\r\n");
        stream.write_all(command.as_bytes()).await?;
        stream.write_all(message).await?;
        let reply = read_reply(&mut self.0).await?;
        Ok(match reply.strip_prefix("250 ") {
            // The id is the last word.
            Some(text) => Ok(text.rsplit(' ').next().unwrap_or_default().to_owned()),
            None => Err(refusal(reply, SubmissionRefusal::Message)),
        })
    }

    async fn ask(&mut self, line: &str) -> io::Result<String> {
        if line.contains(char::is_control) {
            return Ok("501 5.5.4 a line contains control characters".to_owned());
        }
        let line = format!("{line}\r\n");
        self.0.get_mut().write_all(line.as_bytes()).await?;
        read_reply(&mut self.0).await
    }
}

fn joined(parameters: &[String]) -> String {
    parameters.iter().map(|one| format!(" {one}")).collect()
}

/// Converts a failure reply into a submission error.
fn refusal(reply: String, permanent: fn(String) -> SubmissionRefusal) -> SubmissionRefusal {
    match reply.starts_with('5') {
        true => permanent(reply),
        false => temporary_refusal(reply),
    }
}

fn temporary_refusal(reply: String) -> SubmissionRefusal {
    // 421 means that this server is stopping; another one will handle the retry.
    match reply.starts_with("421") || policy::is_store_unreachable(&reply) {
        true => SubmissionRefusal::Unavailable(reply),
        false => SubmissionRefusal::Deferred(reply),
    }
}
