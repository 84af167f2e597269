//! SMTP or LMTP connection to a remote host: drives the client state machine
//! ([`mailrook_smtp_proto::client`]) over a stream.
//!
//! The state machine determines each step and its timeout; this module does the I/O. The caller provides the stream,
//! and decides which certificates are valid.

use std::{io, sync::Arc, time::Duration};

use futures::{FutureExt, future::BoxFuture};
use mailrook_smtp_proto::{
    BodyType, EnhancedCode, ForwardPath, NotifyParameter, OriginalRecipient, RetParameter,
    client::{
        ConnectionSecurity, DisconnectReason, EnvelopeRecipient, MissingCapability,
        RecipientOutcome as Spoken, RemoteProtocol, RemoteReply, SentCommand, SmtpClient,
        SmtpClientAction, SmtpClientConfig, SmtpEnvelope,
    },
};
use mailrook_store_api::shard::{ClaimedDeliveryJob, QueuedRecipient};
use mailrook_types::ReversePath;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    time::{Instant, timeout},
};

use crate::{
    AttemptResults, BodyReadError, DeliveryAttempt, DeliveryDiagnostic, DeliveryResult,
    TransportConnection, body::unreadable_body_result, shaping::replies,
};

/// Base timeout for a message of any size: slightly more than the sum of the timeouts in
/// RFC 5321 §4.5.3.2.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// Minimum transfer rate, which extends the base timeout by the message size. Each reply has its
/// own timeout, but a host that reads or writes one octet at a time would never trigger it.
const OCTETS_PER_SECOND_MIN: u64 = 10_000;

/// Timeout from sending the end of data: covers three minutes for the last data block and ten for
/// the reply (RFC 5321 §4.5.3.2). Closing the connection earlier could cause a duplicate.
const FINAL_REPLY_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// Byte stream to a remote host.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

/// TLS handshake on a stream, as client.
pub trait TlsHandshake: Send + Sync + 'static {
    /// Starts TLS. Returns the stream, and true if the remote's certificate was verified.
    fn handshake<'a>(
        &'a self,
        stream: Box<dyn ByteStream>,
    ) -> BoxFuture<'a, io::Result<(Box<dyn ByteStream>, bool)>>;
}

/// Read buffer size in bytes, enough for several SMTP replies.
const READ_LEN: usize = 4096;

/// Time to wait for a last reply after a failed write.
const LAST_REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// Result of sending a message on one connection.
pub(crate) struct SendResult {
    pub(crate) results: AttemptResults,
    /// True if another host may be tried: all recipients were deferred, and the remote host cannot
    /// have accepted the message for any of them.
    pub(crate) can_try_other_host: bool,
    /// True if the host may have reached its limit of messages per session.
    pub(crate) is_session_spent: bool,
}

/// Connection on which messages can be sent.
pub struct SmtpConnection {
    /// Stream to the remote host; `None` only during the TLS handshake.
    stream: Option<Box<dyn ByteStream>>,
    client: SmtpClient,
    handshake: Arc<dyn TlsHandshake>,
    /// Name of the remote host, for DSNs.
    remote: String,
    is_final: bool,
    started_at: Instant,
    /// Deadline for the current message.
    end: Duration,
    /// True if the current message was abandoned because it could not be read.
    is_unreadable: bool,
}

impl SmtpConnection {
    /// Sets up the connection, up to the first message.
    ///
    /// # Errors
    /// Returns the reason why the remote host rejected the session or the setup failed.
    pub async fn open(
        stream: Box<dyn ByteStream>,
        config: SmtpClientConfig,
        handshake: Arc<dyn TlsHandshake>,
        remote: String,
    ) -> Result<SmtpConnection, DisconnectReason> {
        // With LMTP, the remote host performs final delivery (RFC 2033 §3).
        let is_final = config.protocol == RemoteProtocol::Lmtp;
        let mut smtp = SmtpConnection {
            stream: Some(stream),
            client: SmtpClient::new(config, Duration::ZERO),
            handshake,
            remote,
            is_final,
            started_at: Instant::now(),
            end: Duration::MAX,
            is_unreadable: false,
        };
        match smtp.run_until_idle().await {
            SmtpClientAction::Closed(ended) => Err(ended),
            _ => Ok(smtp),
        }
    }

    /// Returns the TLS state of the connection.
    pub(crate) fn tls(&self) -> ConnectionSecurity {
        self.client.tls()
    }

    fn now(&self) -> Duration {
        self.started_at.elapsed()
    }

    /// Reads, writes and does the handshake until the state machine needs a message or a decision.
    async fn run_until_idle(&mut self) -> SmtpClientAction {
        loop {
            match self.client.next_step() {
                SmtpClientAction::Write => self.write().await,
                SmtpClientAction::Read => self.read().await,
                SmtpClientAction::StartTls => self.start_tls().await,
                step => return step,
            }
        }
    }

    /// Time remaining until the wait for the remote host times out.
    fn time_left(&self) -> Duration {
        let deadline = self.client.deadline().unwrap_or(Duration::MAX);
        deadline.min(self.end).saturating_sub(self.now())
    }

    async fn write(&mut self) {
        let time_limit = self.time_left();
        let Some(stream) = &mut self.stream else {
            return self.client.connection_lost();
        };
        match timeout(time_limit, stream.write(self.client.output())).await {
            Ok(Ok(written)) if written > 0 => {
                // Flush, so that the bytes do not linger in the TLS buffer.
                let flushed = timeout(time_limit, stream.flush()).await;
                let now = self.now();
                self.client.output_sent(written, now);
                if !matches!(flushed, Ok(Ok(()))) {
                    self.read_last_reply().await;
                }
            }
            Ok(_) => self.read_last_reply().await,
            Err(_elapsed) => self.expire(),
        }
    }

    /// Reads the last reply after a failed write: a host often explains why it disconnects.
    async fn read_last_reply(&mut self) {
        let mut said = [0; READ_LEN];
        if let Some(stream) = &mut self.stream
            && let Ok(Ok(len)) = timeout(LAST_REPLY_TIMEOUT, stream.read(&mut said)).await
        {
            let now = self.now();
            self.client.receive(&said[..len], now);
        }
        self.client.connection_lost();
    }

    async fn read(&mut self) {
        let time_limit = self.time_left();
        let Some(stream) = &mut self.stream else {
            return self.client.connection_lost();
        };
        let mut said = [0; READ_LEN];
        match timeout(time_limit, stream.read(&mut said)).await {
            Ok(Ok(0) | Err(_)) => self.client.connection_lost(),
            Ok(Ok(len)) => {
                let now = self.now();
                self.client.receive(&said[..len], now);
            }
            Err(_elapsed) => self.expire(),
        }
    }

    fn expire(&mut self) {
        // Timers are rounded, so clamp to the deadline. Either that deadline has passed, or the
        // per-message deadline, which the state machine does not know about.
        let now = self.now().max(self.client.deadline().unwrap_or_default());
        if !self.client.close_if_expired(now) {
            self.client.connection_lost();
        }
    }

    async fn start_tls(&mut self) {
        let time_limit = self.time_left();
        let Some(stream) = self.stream.take() else {
            return self.client.connection_lost();
        };
        match timeout(time_limit, self.handshake.handshake(stream)).await {
            Ok(Ok((stream, verified))) => {
                self.stream = Some(stream);
                let now = self.now();
                self.client.tls_started(verified, now);
            }
            Ok(Err(error)) => {
                tracing::debug!(%error, remote = self.remote, "outbound TLS handshake failed");
                self.client.connection_lost();
            }
            Err(_elapsed) => self.expire(),
        }
    }

    /// Sends a message, in several transactions if the remote host limits the number of recipients.
    pub(crate) async fn send_message(&mut self, attempt: &DeliveryAttempt) -> SendResult {
        let recipients = attempt.job.recipients.iter().map(|(_, to)| to);
        let envelope = envelope(&attempt.job, recipients, attempt.body.size());
        self.send_with_envelope(attempt, &envelope).await
    }

    /// Like [`Self::send_message`], with an envelope in place of the job's.
    pub(crate) async fn send_with_envelope(
        &mut self,
        attempt: &DeliveryAttempt,
        whole: &SmtpEnvelope,
    ) -> SendResult {
        let (mut is_untouched, mut is_session_spent) = (true, false);
        let mut results = vec![DeliveryResult::NotAttempted; whole.recipients.len()];
        let mut left: Vec<usize> = (0..results.len()).collect();
        while !left.is_empty() {
            let mut envelope = whole.clone();
            envelope.recipients = left.iter().map(|at| whole.recipients[*at].clone()).collect();
            let spoken = match self.run_transaction(envelope, attempt).await {
                Ok(spoken) => spoken,
                Err(ended) => vec![Spoken::NotSent(ended); left.len()],
            };
            let mut next = Vec::new();
            for (at, spoken) in left.into_iter().zip(spoken) {
                is_untouched &= can_try_other_host(&spoken);
                is_session_spent |= suggests_session_limit(&spoken);
                match self.to_result(spoken) {
                    Some(outcome) => results[at] = outcome,
                    None => next.push(at),
                }
            }
            left = next;
        }
        SendResult {
            results: AttemptResults { results },
            can_try_other_host: is_untouched,
            is_session_spent,
        }
    }

    /// Verifies a recipient by sending MAIL with the null sender and RCPT, but no message. Returns
    /// the reply to RCPT if it is a failure, and an error if there was no reply.
    pub(crate) async fn probe(
        &mut self,
        path: ForwardPath,
    ) -> Result<Option<RemoteReply>, DeliveryDiagnostic> {
        let recipients = vec![EnvelopeRecipient::new(path)];
        let envelope = SmtpEnvelope::new(ReversePath::Null, recipients, 0);
        let now = self.now();
        self.client.probe_envelope(envelope, now);
        let outcome = match self.run_until_idle().await {
            SmtpClientAction::NeedBody => {
                let now = self.now();
                self.client.abandon(now);
                self.run_until_idle().await;
                return Ok(None);
            }
            SmtpClientAction::TransactionFinished(mut outcomes) => outcomes.pop(),
            _ => None,
        };
        match outcome {
            Some(Spoken::Refused(reply) | Spoken::Deferred(reply)) => match reply.command {
                SentCommand::Rcpt(_) => Ok(Some(reply)),
                _ => Err(self.remote_status(&reply)),
            },
            Some(Spoken::NotSent(ended)) => Err(disconnect_status(&self.remote, &ended)),
            _ => {
                Err(DeliveryDiagnostic::local("4.5.0", "cannot send RCPT to verify the recipient"))
            }
        }
    }

    /// Runs one transaction.
    async fn run_transaction(
        &mut self,
        envelope: SmtpEnvelope,
        attempt: &DeliveryAttempt,
    ) -> Result<Vec<Spoken>, DisconnectReason> {
        let text = Duration::from_secs(attempt.body.size() / OCTETS_PER_SECOND_MIN);
        self.end = self.now() + MESSAGE_TIMEOUT + text;
        self.is_unreadable = false;
        match self.run_until_idle().await {
            SmtpClientAction::Closed(ended) => return Err(ended),
            SmtpClientAction::Ready => {}
            // No other action needs a decision between messages.
            _ => return Err(DisconnectReason::Abandoned),
        }
        let now = self.now();
        self.client.send_envelope(envelope, now);
        let mut text = BodyPosition::Prefix;
        let mut _awaited_reply = None;
        loop {
            let step = self.run_until_idle().await;
            let now = self.now();
            match step {
                SmtpClientAction::NeedBody => match text.next(attempt).await {
                    Ok(Some(piece)) => self.client.send_body(&piece, now),
                    Ok(None) => self.client.finish_body(now),
                    Err(error) => {
                        tracing::warn!(%error, id = attempt.job.envelope.log_id, "cannot read a queued message");
                        self.is_unreadable = true;
                        self.client.abandon(now);
                    }
                },
                SmtpClientAction::ReadyToCommit => match attempt.lease.begin_commit().await {
                    Ok(awaited) => {
                        _awaited_reply = Some(awaited);
                        let now = self.now();
                        self.end = self.end.max(now + FINAL_REPLY_TIMEOUT);
                        self.client.commit(now);
                    }
                    Err(lost) => {
                        tracing::debug!(%lost, "aborted a message before the end of data");
                        self.client.abandon(now);
                    }
                },
                SmtpClientAction::TransactionFinished(outcomes) => return Ok(outcomes),
                SmtpClientAction::Closed(ended) => return Err(ended),
                // The transaction returns its outcomes before anything else.
                SmtpClientAction::Ready
                | SmtpClientAction::Write
                | SmtpClientAction::Read
                | SmtpClientAction::StartTls => {
                    return Err(DisconnectReason::Abandoned);
                }
            }
        }
    }

    /// Result for a recipient. `None` if it must be sent in the next transaction.
    fn to_result(&self, outcome: Spoken) -> Option<DeliveryResult> {
        Some(match outcome {
            Spoken::Delivered { reply, dsn } => DeliveryResult::Delivered {
                status: self.remote_status(&reply),
                reports: dsn,
                is_final: self.is_final,
            },
            Spoken::Refused(reply) => DeliveryResult::Refused(self.remote_status(&reply)),
            Spoken::Deferred(reply) => DeliveryResult::Deferred(self.remote_status(&reply)),
            Spoken::Unsupported(lacking) => {
                let EnhancedCode { subject, detail } = lacking.enhanced_code();
                DeliveryResult::Refused(DeliveryDiagnostic::local(
                    &format!("5.{subject}.{detail}"),
                    lacking.to_string(),
                ))
            }
            Spoken::NextTransaction => return None,
            Spoken::NotSent(DisconnectReason::Abandoned) if self.is_unreadable => {
                unreadable_body_result()
            }
            Spoken::NotSent(DisconnectReason::Abandoned) => DeliveryResult::NotAttempted,
            Spoken::NotSent(ended) => {
                DeliveryResult::Deferred(disconnect_status(&self.remote, &ended))
            }
            Spoken::Unknown(ended) => {
                let status = disconnect_status(&self.remote, &ended);
                let reason = format!("{status}; the message may have been delivered");
                DeliveryResult::Deferred(DeliveryDiagnostic {
                    reason: Some(reason),
                    reply: None,
                    ..status
                })
            }
        })
    }

    fn remote_status(&self, reply: &RemoteReply) -> DeliveryDiagnostic {
        DeliveryDiagnostic::from_remote(&self.remote, &reply.status(), reply.to_string())
    }
}

/// True if the recipient was only deferred, and the remote host cannot have accepted the message
/// for it.
fn can_try_other_host(outcome: &Spoken) -> bool {
    match outcome {
        // Another host may offer REQUIRETLS (RFC 8689 §4.2.1).
        Spoken::Deferred(_) | Spoken::Unsupported(MissingCapability::RequireTls) => true,
        Spoken::NotSent(ended) => *ended != DisconnectReason::Abandoned,
        _ => false,
    }
}

/// True for a temporary failure of MAIL, and for one that names a limit of the session.
fn suggests_session_limit(outcome: &Spoken) -> bool {
    match outcome {
        Spoken::Deferred(reply) | Spoken::NotSent(DisconnectReason::ServiceClosing(reply)) => {
            matches!(reply.command, SentCommand::Mail | SentCommand::Rset)
                || replies::is_session_limit(&reply.text)
        }
        _ => false,
    }
}

/// Status of any refused login (RFC 4954 §6).
pub(crate) const LOGIN_REFUSED_STATUS: &str = "4.7.8";

/// Builds the delivery status that explains why the connection ended.
pub(crate) fn disconnect_status(remote: &str, ended: &DisconnectReason) -> DeliveryDiagnostic {
    let by = |reply: &RemoteReply| {
        DeliveryDiagnostic::from_remote(remote, &reply.status(), reply.to_string())
    };
    match ended {
        DisconnectReason::Refused(reply)
        | DisconnectReason::ServiceClosing(reply)
        | DisconnectReason::MessageRefusedEarly(reply) => by(reply),
        // RFC 3463 §3.8, X.7.1 and X.7.8: delivery not authorised, credentials.
        DisconnectReason::LoginRefused(reply) => {
            DeliveryDiagnostic { status: LOGIN_REFUSED_STATUS.to_owned(), ..by(reply) }
        }
        DisconnectReason::TlsUnavailable(_) | DisconnectReason::LoginUnavailable => {
            DeliveryDiagnostic::about_host(remote, "4.7.10", ended)
        }
        // RFC 3463 §3.5: bad connection; §3.6: invalid protocol exchange.
        DisconnectReason::ConnectionLost
        | DisconnectReason::TimedOut(_)
        | DisconnectReason::Quit
        | DisconnectReason::Abandoned => DeliveryDiagnostic::about_host(remote, "4.4.2", ended),
        DisconnectReason::BadReply(_)
        | DisconnectReason::UnexpectedReply(_)
        | DisconnectReason::PlaintextAfterStartTls
        | DisconnectReason::LoginProtocolError => {
            DeliveryDiagnostic::about_host(remote, "4.5.0", ended)
        }
    }
}

/// Position within the message data being sent.
enum BodyPosition {
    Prefix,
    Chunk(u32),
}

impl BodyPosition {
    async fn next(&mut self, attempt: &DeliveryAttempt) -> Result<Option<Vec<u8>>, BodyReadError> {
        match self {
            BodyPosition::Prefix => {
                *self = BodyPosition::Chunk(0);
                Ok(Some(attempt.body.prefix().to_vec()))
            }
            BodyPosition::Chunk(number) => {
                let piece = attempt.body.read_chunk(*number).await?;
                *number += 1;
                Ok(piece)
            }
        }
    }
}

/// Builds the envelope of a job for some of its recipients.
pub(crate) fn envelope<'a>(
    job: &ClaimedDeliveryJob,
    recipients: impl Iterator<Item = &'a QueuedRecipient>,
    size: u64,
) -> SmtpEnvelope {
    let of = &job.envelope;
    let recipient = |to: &QueuedRecipient| EnvelopeRecipient {
        path: ForwardPath::Address(to.address.clone()),
        notify: to.notify.map(|notify| NotifyParameter {
            success: notify.success,
            failure: notify.failure,
            delay: notify.delay,
        }),
        original: to.original_recipient.as_ref().map(|(kind, address)| OriginalRecipient {
            address_type: kind.clone(),
            address: address.clone(),
        }),
    };
    SmtpEnvelope {
        body: if of.requirements.eight_bit { BodyType::EightBitMime } else { BodyType::SevenBit },
        smtputf8: of.requirements.smtputf8,
        require_tls: of.requirements.require_tls,
        ret: of.return_full.map(
            |full| {
                if full { RetParameter::Full } else { RetParameter::Headers }
            },
        ),
        envid: of.envid.clone(),
        ..SmtpEnvelope::new(of.reverse_path.clone(), recipients.map(recipient).collect(), size)
    }
}

impl TransportConnection for SmtpConnection {
    fn send<'a>(&'a mut self, attempt: &'a DeliveryAttempt) -> BoxFuture<'a, AttemptResults> {
        async move { self.send_message(attempt).await.results }.boxed()
    }

    fn is_open(&self) -> bool {
        self.client.is_open()
    }

    fn close(mut self: Box<Self>) -> BoxFuture<'static, ()> {
        async move {
            self.end = Duration::MAX;
            if let SmtpClientAction::Ready = self.run_until_idle().await {
                let now = self.now();
                self.client.quit(now);
                self.run_until_idle().await;
            }
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests;
