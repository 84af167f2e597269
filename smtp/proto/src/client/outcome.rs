//! Per-recipient outcomes of a transaction, and disconnect reasons.

use thiserror::Error;

use super::{RemoteReply, ReplyParseError, SentCommand};
use crate::EnhancedCode;

/// Outcome of one transaction for one recipient.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecipientOutcome {
    /// The remote has accepted the message and is responsible for it.
    Delivered {
        /// Reply of the remote.
        reply: RemoteReply,
        /// True if the DSN parameters were passed to the remote host (RFC 3461). Otherwise this
        /// server generates any requested success DSN ("relayed", RFC 3461 §5.2.2).
        dsn: bool,
    },
    /// Rejected permanently (5yz).
    Refused(RemoteReply),
    /// Deferred (4yz).
    Deferred(RemoteReply),
    /// Not attempted: the message needs an extension that the remote does not offer.
    Unsupported(MissingCapability),
    /// The remote host accepts no more recipients in this transaction. Send to this recipient
    /// immediately in a new transaction (RFC 5321 §4.5.3.1.10, RFC 9422). Never returned for all
    /// recipients of a transaction.
    NextTransaction,
    /// The remote host cannot have the message for this recipient: the end of data was never sent,
    /// or the recipient was not accepted.
    NotSent(DisconnectReason),
    /// The end of data was sent, but no complete reply arrived: the remote host may have accepted
    /// the message.
    Unknown(DisconnectReason),
}

/// Extension or limit that prevents a message from being sent to this remote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum MissingCapability {
    /// An address or the header contains UTF-8 (RFC 6531).
    #[error("an address or the header requires SMTPUTF8, but the remote host does not offer it")]
    SmtpUtf8,
    /// The body is binary (RFC 3030), which only BDAT can carry.
    #[error(
        "the message requires BINARYMIME and CHUNKING, but the remote host does not offer both"
    )]
    BinaryMime,
    /// REQUIRETLS needs a verified remote that offers it under TLS (RFC 8689 §4.2.1).
    #[error(
        "the sender requires TLS on every hop, but the remote host does not offer REQUIRETLS over verified TLS"
    )]
    RequireTls,
    /// The message exceeds the remote's size limit (RFC 1870).
    #[error("the message exceeds the remote host's size limit of {size_max} octets")]
    Size {
        /// The limit in octets.
        size_max: u64,
    },
}

impl MissingCapability {
    /// Enhanced status code of class 5, for the bounce.
    pub const fn enhanced_code(self) -> EnhancedCode {
        match self {
            // RFC 6531 §3.5
            MissingCapability::SmtpUtf8 => EnhancedCode::NON_ASCII_ADDRESS,
            // RFC 3463 §3.7, X.6.3: conversion required but not supported.
            MissingCapability::BinaryMime => EnhancedCode { subject: 6, detail: 3 },
            // RFC 8689 §7
            MissingCapability::RequireTls => EnhancedCode { subject: 7, detail: 30 },
            MissingCapability::Size { .. } => EnhancedCode::MESSAGE_TOO_BIG,
        }
    }
}

/// Reason for the end of a connection.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum DisconnectReason {
    /// QUIT was sent.
    #[error("the session has ended")]
    Quit,
    /// The remote host rejected the session in its greeting or EHLO reply: permanently with 5yz,
    /// otherwise temporarily.
    #[error("the remote host rejected the session: {0}")]
    Refused(RemoteReply),
    /// The remote sent 421 (RFC 5321 §3.8): try again later.
    #[error("the remote host is closing the connection: {0}")]
    ServiceClosing(RemoteReply),
    /// The remote host rejected the message before the end of data, which makes the connection
    /// unusable. This reply is the outcome for every recipient.
    #[error("the remote host rejected the message before the end of data: {0}")]
    MessageRefusedEarly(RemoteReply),
    /// The remote or the network closed the connection.
    #[error("the connection was lost")]
    ConnectionLost,
    /// Timed out waiting for the reply to this command.
    #[error("timed out waiting for the reply to {0}")]
    TimedOut(SentCommand),
    /// The remote violated the protocol.
    #[error("{0}")]
    BadReply(#[from] ReplyParseError),
    /// The reply is not valid for its command, or answers no command.
    #[error("unexpected reply to {} from the remote host: {}", .0.command, .0)]
    UnexpectedReply(RemoteReply),
    /// Plaintext followed the reply to STARTTLS, which may be an injection attack (RFC 3207 §6,
    /// CVE-2011-0411).
    #[error("the remote host sent plaintext after its reply to STARTTLS")]
    PlaintextAfterStartTls,
    /// TLS is required, but STARTTLS was not offered or was rejected with this reply.
    #[error("TLS is required, but the remote host does not offer it")]
    TlsUnavailable(Option<RemoteReply>),
    /// Credentials are configured, but there is no TLS or no common SASL mechanism.
    #[error("cannot authenticate: no TLS, or no common SASL mechanism")]
    LoginUnavailable,
    /// Authentication was rejected.
    #[error("the remote host rejected authentication: {0}")]
    LoginRefused(RemoteReply),
    /// The remote violated the SASL exchange, or did not prove that it knows the password.
    #[error("the remote host sent an invalid SASL response")]
    LoginProtocolError,
    /// The caller abandoned the message.
    #[error("aborted by this server")]
    Abandoned,
}
