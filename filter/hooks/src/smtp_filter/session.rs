//! Filter session: callbacks for the stages of one SMTP connection.

use std::net::IpAddr;

use bytes::Bytes;
use futures::future::{BoxFuture, ready};
use mailrook_net::TlsInfo;
use mailrook_smtp_proto::{HelloName, MailCommand, SmtpReply, SmtpServiceKind};
use mailrook_store_api::meta::LoginAccount;
use mailrook_types::{AccountId, Address, Domain, Timestamp};

use crate::smtp_filter::{ClientFiltering, MessageVerdict, SpamExemptions};

/// Filter for connections and their mail.
pub trait SmtpFilter: Send + Sync + 'static {
    /// Opens a session for a new connection. `None` marks the client as trusted: all its mail is
    /// accepted, with any sender. Not called for LMTP.
    fn open_session(&self, client: &SmtpConnectionInfo) -> Option<Box<dyn FilterSession>>;

    /// Opens a session for an LMTP connection, if its mail is to be filtered.
    fn open_lmtp_session(&self, client: &SmtpConnectionInfo) -> Option<Box<dyn FilterSession>> {
        let _ = client;
        None
    }

    /// Called after a user has written to these addresses in person. Must not block.
    fn record_correspondents(&self, account: AccountId, addresses: &[Address]) {
        let _ = (account, addresses);
    }
}

/// Client and server of a connection.
#[derive(Clone, Debug)]
pub struct SmtpConnectionInfo {
    /// Address of the client; `None` on a unix socket.
    pub ip: Option<IpAddr>,
    /// Port of the client; 0 if there is none.
    pub port: u16,
    /// Service that the client connected to.
    pub service: SmtpServiceKind,
    /// Name of this server.
    pub hostname: Domain,
    /// Session id in the log.
    pub session: String,
    /// Filtering that applies to the client.
    pub filtering: ClientFiltering,
}

/// Accepts a stage, or rejects it with a reply. In [`FilterSession::on_connect`] any rejection (554
/// or 421) closes the session; later, only 421 and 521 do.
pub type FilterResult = Result<(), SmtpReply>;

/// Filter callbacks for the stages of one SMTP connection.
pub trait FilterSession: Send {
    /// Called before all other callbacks if the client's mail may be exempt from the spam verdict.
    /// A blocklist must then reject the message instead of the connection.
    fn expect_exemptions(&mut self) {}

    /// Called before the greeting, which is delayed until this returns. The delay exposes early
    /// talkers.
    fn on_connect(&mut self) -> BoxFuture<'_, FilterResult> {
        Box::pin(ready(Ok(())))
    }

    /// Called when the client sends data before its turn.
    fn on_early_talk(&mut self, moment: EarlyTalk) -> FilterResult {
        let _ = moment;
        Ok(())
    }

    /// Called after EHLO or HELO, and again after STARTTLS.
    fn on_hello<'a>(&'a mut self, hello: HelloInfo<'a>) -> BoxFuture<'a, FilterResult> {
        let _ = hello;
        Box::pin(ready(Ok(())))
    }

    /// Called after MAIL, if the server's own policy allows the sender. `user` is the authenticated
    /// user.
    fn on_mail<'a>(
        &'a mut self,
        mail: &'a MailCommand,
        user: Option<&'a LoginAccount>,
    ) -> BoxFuture<'a, FilterResult> {
        let _ = (mail, user);
        Box::pin(ready(Ok(())))
    }

    /// Called after RCPT for each accepted recipient.
    fn on_rcpt<'a>(&'a mut self, rcpt: RecipientInfo<'a>) -> BoxFuture<'a, FilterResult> {
        let _ = rcpt;
        Box::pin(ready(Ok(())))
    }

    /// Called at RCPT if the message may have to be bounced. Returns true if SPF authorizes the
    /// client for the sender, so that a bounce would not be backscatter.
    fn is_sender_authorized(&mut self) -> BoxFuture<'_, bool> {
        Box::pin(ready(false))
    }

    /// Returns the address that a message came from, if it is known. That is `peer`, the address of
    /// the connection, unless the peer is a gateway.
    fn original_client(&self, peer: Option<IpAddr>, message: &[u8]) -> Option<IpAddr> {
        let _ = message;
        peer
    }

    /// Lists the addresses that a message may have come from, if its original client is unknown.
    fn possible_clients(&self, message: &[u8]) -> Vec<IpAddr> {
        let _ = message;
        Vec::new()
    }

    /// True if external filters get the message. That takes memory for further copies.
    fn has_hooks(&self) -> bool {
        false
    }

    /// Evaluates a complete message, ending the transaction.
    fn judge_message<'a>(
        &'a mut self,
        message: ReceivedMessage<'a>,
    ) -> BoxFuture<'a, MessageVerdict>;

    /// Called when a transaction ends without a message.
    fn on_reset(&mut self) {}
}

/// Stage at which an early talker sent data (RFC 5321 §3.1, RFC 2920 §3.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EarlyTalk {
    /// Before the greeting.
    BeforeGreeting,
    /// Before the reply to EHLO or HELO.
    BeforeHelloReply,
}

/// Details of the client's EHLO or HELO.
#[derive(Clone, Copy, Debug)]
pub struct HelloInfo<'a> {
    /// HELO name.
    pub name: &'a HelloName,
    /// TLS parameters, if the connection is encrypted.
    pub tls: Option<&'a TlsInfo>,
}

/// Recipient of a message.
#[derive(Clone, Debug)]
pub struct RecipientInfo<'a> {
    /// Address as given by RCPT.
    pub address: &'a Address,
    /// Local accounts that the address resolves to.
    pub accounts: Vec<AccountId>,
    /// True if the address also resolves to remote recipients, or to users at an external back end.
    pub is_forwarded: bool,
}

/// Received message with its envelope.
#[derive(Clone, Debug)]
pub struct ReceivedMessage<'a> {
    /// Message id in the log and in `Received`.
    pub id: &'a str,
    /// Sender and parameters of MAIL.
    pub mail: &'a MailCommand,
    /// Recipients, in the order of RCPT.
    pub recipients: Vec<RecipientInfo<'a>>,
    /// Raw message, without the header fields that this server adds. Cheap to clone.
    pub octets: Bytes,
    /// Time at which the message was fully received.
    pub received: Timestamp,
    /// Exemptions from the spam verdict, if there may be any.
    pub exemptions: Option<&'a dyn SpamExemptions>,
}
