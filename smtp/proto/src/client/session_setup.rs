//! Setup of a connection before its first message: greeting, EHLO, STARTTLS, XCLIENT, AUTH.

use std::{net::IpAddr, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_sasl::{ChannelBindings, Mechanism};
use zeroize::Zeroizing;

use super::{
    ConnectionSecurity, DisconnectReason, RemoteCapabilities, RemoteProtocol, RemoteReply,
    SentCommand, SmtpClient, StartTlsPolicy, State,
    reply::{RawReply, ReplyReader},
};

/// SASL mechanisms in order of preference. The first does not reveal the password.
const MECHANISMS: [(Mechanism, &str); 3] = [
    (Mechanism::ScramSha256, "SCRAM-SHA-256"),
    (Mechanism::Plain, "PLAIN"),
    (Mechanism::Login, "LOGIN"),
];

impl SmtpClient {
    /// Continues after the handshake requested by
    /// [`SmtpClientAction::StartTls`](super::SmtpClientAction::StartTls). `verified` is true if the
    /// remote host was authenticated. Everything learned before the handshake is discarded
    /// (RFC 3207 §4.2).
    ///
    /// # Panics
    /// Panics if no handshake was requested.
    pub fn tls_started(&mut self, verified: bool, now: Duration) {
        if self.state == State::Closed {
            return;
        }
        assert_eq!(self.state, State::ExpectHandshake, "STARTTLS was not negotiated");
        self.tls =
            if verified { ConnectionSecurity::Verified } else { ConnectionSecurity::Unverified };
        self.capabilities = RemoteCapabilities::default();
        self.reader = ReplyReader::default();
        self.state = State::ExpectSetupReply;
        self.send_hello();
        self.reset_deadline(now);
    }

    /// Processes a reply that comes before the first message.
    pub(super) fn on_setup_reply(&mut self, raw: &RawReply, reply: RemoteReply) {
        match (reply.command, reply.code) {
            (SentCommand::Connect, 220) => self.send_hello(),
            (SentCommand::Ehlo, 250) => {
                self.capabilities = RemoteCapabilities::parse(raw);
                self.continue_after_hello();
            }
            (SentCommand::Helo, 250) => self.continue_after_hello(),
            // RFC 5321 §3.2: fall back for hosts that predate ESMTP. LMTP has only LHLO, and HELO
            // supports neither TLS nor AUTH.
            (SentCommand::Ehlo, 500..) if self.can_fall_back_to_helo() => {
                self.send_command(
                    SentCommand::Helo,
                    format!("HELO {}\r\n", self.config.hostname).as_bytes(),
                );
            }
            (SentCommand::Connect | SentCommand::Ehlo | SentCommand::Helo, 400..) => {
                self.end_connection(DisconnectReason::Refused(reply));
            }
            (SentCommand::StartTls, 220) => self.state = State::ExpectHandshake,
            (SentCommand::StartTls, 400..) => match self.config.starttls {
                StartTlsPolicy::Required => {
                    self.end_connection(DisconnectReason::TlsUnavailable(Some(reply)))
                }
                _ => self.continue_after_tls(),
            },
            // The session starts again with a greeting.
            (SentCommand::Xclient, 220) => self.send_hello(),
            // The address is only a courtesy: mail is sent without it.
            (SentCommand::Xclient, 250 | 400..) => self.continue_after_tls(),
            (SentCommand::Auth, 235) => match self.login.take() {
                Some(login) if login.is_finished() => self.state = State::ExpectEnvelope,
                _ => self.end_connection(DisconnectReason::LoginProtocolError),
            },
            (SentCommand::Auth, 334) => self.answer_challenge(raw),
            (SentCommand::Auth, 400..) => {
                self.end_connection(DisconnectReason::LoginRefused(reply))
            }
            _ => self.end_connection(DisconnectReason::UnexpectedReply(reply)),
        }
    }

    fn can_fall_back_to_helo(&self) -> bool {
        let needs_ehlo =
            self.config.credentials.is_some() || self.config.starttls == StartTlsPolicy::Required;
        self.config.protocol == RemoteProtocol::Smtp
            && !(needs_ehlo && self.tls == ConnectionSecurity::Off)
    }

    fn send_hello(&mut self) {
        let verb = match self.config.protocol {
            RemoteProtocol::Smtp => "EHLO",
            RemoteProtocol::Lmtp => "LHLO",
        };
        self.send_command(
            SentCommand::Ehlo,
            format!("{verb} {}\r\n", self.config.hostname).as_bytes(),
        );
    }

    fn continue_after_hello(&mut self) {
        let offered = self.capabilities.starttls;
        match self.config.starttls {
            StartTlsPolicy::Opportunistic | StartTlsPolicy::Required
                if self.tls == ConnectionSecurity::Off && offered =>
            {
                self.send_command(SentCommand::StartTls, b"STARTTLS\r\n");
            }
            StartTlsPolicy::Required if self.tls == ConnectionSecurity::Off => {
                self.end_connection(DisconnectReason::TlsUnavailable(None))
            }
            _ => self.continue_after_tls(),
        }
    }

    fn continue_after_tls(&mut self) {
        if self.capabilities.xclient
            && let Some(client) = self.config.original_client.take()
        {
            let line = match client {
                IpAddr::V4(ip) => format!("XCLIENT ADDR={ip}\r\n"),
                IpAddr::V6(ip) => format!("XCLIENT ADDR=IPV6:{ip}\r\n"),
            };
            return self.send_command(SentCommand::Xclient, line.as_bytes());
        }
        let Some(login) = &self.config.credentials else {
            self.state = State::ExpectEnvelope;
            return;
        };
        let offers =
            |name: &str| self.capabilities.mechanisms.iter().any(|offered| offered == name);
        let mechanism = MECHANISMS.iter().find(|(_, name)| offers(name));
        let Some((mechanism, name)) = mechanism.filter(|_| self.tls != ConnectionSecurity::Off)
        else {
            return self.end_connection(DisconnectReason::LoginUnavailable);
        };
        let bindings = ChannelBindings::default();
        let mut exchange =
            mailrook_sasl::SaslClient::new(*mechanism, &login.user, &login.password, &bindings);
        let initial = exchange.initial_response().map(Zeroizing::new);
        self.login = Some(exchange);
        self.output.push(format!("AUTH {name}").as_bytes());
        if let Some(initial) = initial {
            self.output.push(b" ");
            self.output.push_secret(Zeroizing::new(STANDARD.encode(&*initial)).as_bytes());
        }
        self.output.push(b"\r\n");
        self.expect_reply(SentCommand::Auth);
    }

    /// Answers a challenge of AUTH (RFC 4954 §4).
    fn answer_challenge(&mut self, raw: &RawReply) {
        let challenge = match raw.lines.as_slice() {
            [line] => STANDARD.decode(line.trim_ascii()).ok(),
            _ => None,
        };
        let login = self.login.as_mut();
        let response = challenge.zip(login).map(|(challenge, login)| login.respond(&challenge));
        let Some(Ok(response)) = response else {
            // `*` would cancel the exchange, but the connection is useless without a login.
            return self.end_connection(DisconnectReason::LoginProtocolError);
        };
        let response = Zeroizing::new(response);
        self.output.push_secret(Zeroizing::new(STANDARD.encode(&*response)).as_bytes());
        self.output.push(b"\r\n");
        self.expect_reply(SentCommand::Auth);
    }
}
