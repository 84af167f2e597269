//! Dialer that tries the hosts of a destination until one accepts an SMTP connection.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use mailrook_routing::{
    route::MailHost,
    tls::{MessageTlsPreference, TlsRequirement},
};
use mailrook_smtp_proto::client::{
    ConnectionSecurity, DisconnectReason, RemoteProtocol, SentCommand, SmtpClientConfig,
    StartTlsPolicy,
};
use tokio::{
    net::{TcpSocket, TcpStream},
    time::{Instant, timeout, timeout_at},
};

use super::{
    SmtpTransportDependencies,
    destination::{HostTlsDecision, ResolvedDestination},
    host_failure::{HostFailure, HostFailures, NoUsableHost},
    settings::{
        ADDRESSES_TRIED_MAX, ADDRESSES_TRIED_PER_HOST_MAX, CONNECT_TIMEOUT, DIAL_TIMEOUT,
        FIRST_CONNECT_TIMEOUT,
    },
    tls_handshake::{PolicyTlsHandshake, starttls_policy},
};
use crate::{
    ByteStream, DeliveryAttempt, SmtpConnection, TlsHandshake, TransportConnection as _,
    smtp_connection::SendResult,
};

/// Port of SMTP (RFC 5321 §4.5.4.2).
const SMTP_PORT: u16 = 25;

/// SMTP connection to one of a destination's hosts.
pub(super) struct HostConnection {
    pub(super) smtp: SmtpConnection,
    /// Strictest TLS preference of a message that this connection satisfies.
    pub(super) message_tls: MessageTlsPreference,
    /// Index of the connected host in the destination's host list.
    pub(super) host: usize,
    /// Number of messages sent on this connection.
    pub(super) messages: u32,
}

impl HostConnection {
    pub(super) async fn send(&mut self, attempt: &DeliveryAttempt) -> SendResult {
        self.messages = self.messages.saturating_add(1);
        self.smtp.send_message(attempt).await
    }

    /// Closes the connection.
    pub(super) async fn close(self) {
        Box::new(self.smtp).close().await;
    }
}

/// Connects to the first host that accepts the connection, starting with index `first`.
pub(super) async fn dial_hosts(
    dependencies: &SmtpTransportDependencies,
    destination: &ResolvedDestination,
    message_tls: MessageTlsPreference,
    first: usize,
) -> Result<HostConnection, NoUsableHost> {
    let mut failures = HostFailures::default();
    let caller = HostDialer { dependencies, destination, failures: &mut failures, attempts: 0 };
    let deadline = Instant::now() + DIAL_TIMEOUT;
    match timeout_at(deadline, caller.dial(message_tls, first)).await {
        Ok(Some(session)) => Ok(session),
        Ok(None) => Err(failures.summarize()),
        Err(_elapsed) => {
            failures.timed_out = true;
            Err(failures.summarize())
        }
    }
}

struct HostDialer<'a> {
    dependencies: &'a SmtpTransportDependencies,
    destination: &'a ResolvedDestination,
    failures: &'a mut HostFailures,
    attempts: usize,
}

impl HostDialer<'_> {
    async fn dial(
        mut self,
        message_tls: MessageTlsPreference,
        first: usize,
    ) -> Option<HostConnection> {
        let destination = self.destination;
        for (number, host) in destination.lookup.hosts.iter().enumerate().skip(first) {
            // RFC 5321 §5.1: the remaining hosts are less preferred than this server, and would
            // send the mail back.
            if self.attempts >= ADDRESSES_TRIED_MAX || self.failures.has_loop() {
                break;
            }
            if let Some(smtp) = self.dial_host(host, message_tls).await {
                return Some(HostConnection { smtp, message_tls, host: number, messages: 0 });
            }
        }
        None
    }

    async fn dial_host(
        &mut self,
        host: &MailHost,
        message_tls: MessageTlsPreference,
    ) -> Option<SmtpConnection> {
        let name = host.name.as_ref().map(ToString::to_string);
        let addresses = match &host.addresses {
            Ok(destination) => &destination.addresses,
            Err(error) => {
                let failure = HostFailure::NoAddress(error.clone());
                self.failures.add(&name.unwrap_or_default(), failure);
                return None;
            }
        };
        let judged = self.destination.decide_tls(self.dependencies, host, message_tls).await;
        let decision = match &judged.decision {
            Ok(decision) => decision,
            Err(refusal) => {
                let failure = HostFailure::Refused(refusal.clone());
                self.failures.add(&name.unwrap_or_default(), failure);
                return None;
            }
        };
        let tries = ADDRESSES_TRIED_PER_HOST_MAX.min(ADDRESSES_TRIED_MAX - self.attempts);
        let mut addresses = addresses.iter().take(tries).peekable();
        while let Some(address) = addresses.next() {
            self.attempts += 1;
            let line = AddressDialer {
                dependencies: self.dependencies,
                destination: self.destination,
                host,
                tls_decision: &judged,
                remote: name.clone().unwrap_or_else(|| format!("[{address}]")),
                address: SocketAddr::new(*address, host.port),
                connect_timeout: match addresses.peek() {
                    Some(_) => FIRST_CONNECT_TIMEOUT,
                    None => CONNECT_TIMEOUT,
                },
            };
            match line.dial(&decision.tls).await {
                Ok(smtp) => return Some(smtp),
                Err(failure) => self.failures.add(&line.remote, failure),
            }
        }
        None
    }
}

/// Dialer for one address of one host.
struct AddressDialer<'a> {
    dependencies: &'a SmtpTransportDependencies,
    destination: &'a ResolvedDestination,
    host: &'a MailHost,
    tls_decision: &'a HostTlsDecision<'a>,
    remote: String,
    address: SocketAddr,
    /// Timeout for the TCP connection.
    connect_timeout: Duration,
}

impl AddressDialer<'_> {
    async fn dial(&self, need: &TlsRequirement) -> Result<SmtpConnection, HostFailure> {
        match self.dial_with_tls(need).await {
            // RFC 7435 §3: plaintext is better than no delivery. Reconnect, because the failed
            // handshake made this connection unusable.
            Err(HostFailure::Tls(why)) if *need == TlsRequirement::Opportunistic => {
                tracing::debug!(
                    host = self.remote,
                    why = why.text,
                    "TLS failed: connecting again without TLS"
                );
                self.dial_with_tls(&TlsRequirement::Never).await
            }
            other => other,
        }
    }

    async fn dial_with_tls(&self, need: &TlsRequirement) -> Result<SmtpConnection, HostFailure> {
        let stream = self.connect().await?;
        let here = stream.local_addr().ok().map(|address| address.ip());
        let (name, there) = (self.host.name.as_ref(), self.address.ip());
        let watch = self.tls_decision.is_policy_testing && self.tls_decision.counter.is_some();
        let handshake = PolicyTlsHandshake::new(need, name, there, &self.dependencies.roots, watch)
            .map_err(|error| HostFailure::Tls(error.to_string().as_str().into()))?;
        let handshake = Arc::new(handshake);
        let smtp = self.open_smtp(Box::new(stream), need, &handshake).await;
        if let Some(counter) = &self.tls_decision.counter
            && *need != TlsRequirement::Never
        {
            let tls = smtp.as_ref().map(SmtpConnection::tls);
            counter.count(tls, handshake.tested_fault(), (here, there));
        }
        smtp
    }

    async fn open_smtp(
        &self,
        mut stream: Box<dyn ByteStream>,
        need: &TlsRequirement,
        secured: &Arc<PolicyTlsHandshake>,
    ) -> Result<SmtpConnection, HostFailure> {
        let helo = self.destination.outbound.helo.as_ref();
        let mut config = SmtpClientConfig {
            starttls: starttls_policy(need),
            ..SmtpClientConfig::new(
                RemoteProtocol::Smtp,
                helo.unwrap_or(&self.dependencies.settings.hostname).clone(),
            )
        };
        if let Some(route) = &self.destination.route {
            config.credentials = route.login.as_ref().map(|login| login.current());
            if route.implicit_tls {
                let verified;
                (stream, verified) = self.start_implicit_tls(secured, stream, &config).await?;
                config.starttls = StartTlsPolicy::Never;
                config.tls = match verified {
                    true => ConnectionSecurity::Verified,
                    false => ConnectionSecurity::Unverified,
                };
            }
        }
        let handshake = Arc::clone(secured) as Arc<dyn TlsHandshake>;
        let opened = SmtpConnection::open(stream, config, handshake, self.remote.clone()).await;
        opened.map_err(|ended| match (secured.failure(), ended) {
            (Some(why), _) => HostFailure::Tls(why),
            (None, DisconnectReason::TimedOut(SentCommand::StartTls)) => {
                HostFailure::Tls("TLS negotiation timed out".into())
            }
            (None, ended) => HostFailure::Ended(ended),
        })
    }

    /// Starts implicit TLS.
    async fn start_implicit_tls(
        &self,
        handshake: &PolicyTlsHandshake,
        stream: Box<dyn ByteStream>,
        config: &SmtpClientConfig,
    ) -> Result<(Box<dyn ByteStream>, bool), HostFailure> {
        match timeout(config.timeouts.command, handshake.handshake(stream)).await {
            Ok(Ok(handshake)) => Ok(handshake),
            Ok(Err(error)) => {
                let why = handshake.failure();
                Err(HostFailure::Tls(why.unwrap_or_else(|| error.to_string().as_str().into())))
            }
            Err(_elapsed) => Err(HostFailure::Tls("TLS negotiation timed out".into())),
        }
    }

    async fn connect(&self) -> Result<TcpStream, HostFailure> {
        let source = (self.destination.outbound.source_addresses.iter().copied())
            .find(|source| source.is_ipv4() == self.address.is_ipv4())
            .or_else(|| self.dependencies.settings.source(&self.address.ip()));
        let connecting = connect(source, self.address);
        let stream = match timeout(self.connect_timeout, connecting).await {
            Ok(connected) => connected.map_err(HostFailure::Unreachable)?,
            Err(_elapsed) => {
                let error = io::Error::new(io::ErrorKind::TimedOut, "timed out");
                return Err(HostFailure::Unreachable(error));
            }
        };
        // Both ends are on this machine: the MX resolves to this server, whatever its name
        // (RFC 5321 §5.1).
        let ends = (stream.local_addr(), stream.peer_addr());
        if let (Ok(here), Ok(there)) = ends
            && self.destination.lookup.is_from_dns
            && there.port() == SMTP_PORT
            && here.ip() == there.ip()
        {
            return Err(HostFailure::Loop);
        }
        Ok(stream)
    }
}

async fn connect(source: Option<IpAddr>, address: SocketAddr) -> io::Result<TcpStream> {
    let socket = match address.ip() {
        IpAddr::V4(_) => TcpSocket::new_v4()?,
        IpAddr::V6(_) => TcpSocket::new_v6()?,
    };
    if let Some(source) = source {
        socket.bind(SocketAddr::new(source, 0)).map_err(|error| {
            io::Error::new(error.kind(), format!("source address {source}: {error}"))
        })?;
    }
    let stream = socket.connect(address).await?;
    // Commands are already pipelined (RFC 2920), so disable Nagle's algorithm.
    stream.set_nodelay(true)?;
    Ok(stream)
}
