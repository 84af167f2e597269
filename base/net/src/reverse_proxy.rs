//! HTTP reverse proxies, which name their clients in `X-Forwarded-For`.
//!
//! A proxy reuses one connection for many clients. The address, the log span, the per-address
//! limits and the login timeout therefore apply to each request instead of the connection.

use std::{
    future::pending,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::Arc,
};

use hyper::{HeaderMap, Response, StatusCode};
use tokio::time::timeout;
use tracing::{Instrument, debug, info_span};

use crate::{
    ClientConnection, ConnectionLimiter, ConnectionLimits, ConnectionPermit, IpNetwork,
    PeerAddress, SessionId,
};

/// Trusted proxies of one listener.
#[derive(Debug)]
pub struct ReverseProxies {
    listener: &'static str,
    networks: Vec<IpNetwork>,
    /// Counts the unanswered requests of the proxies' clients.
    requests: Arc<ConnectionLimiter>,
}

/// Connection from a trusted proxy.
#[derive(Clone, Debug)]
pub struct ProxyConnection {
    proxies: Arc<ReverseProxies>,
    peer: PeerAddress,
    id: SessionId,
}

impl ReverseProxies {
    /// Trusts `networks`. Each of their requests counts against `limits` as a connection would.
    pub fn new(
        listener: &'static str,
        networks: Vec<IpNetwork>,
        limits: ConnectionLimits,
    ) -> Arc<ReverseProxies> {
        Arc::new(ReverseProxies { listener, networks, requests: ConnectionLimiter::new(limits) })
    }

    /// Recognizes a proxy, and lifts the pre-login limits of its connection. A Unix socket is
    /// trusted only without TLS, since a TLS stream may have been passed through unread.
    pub fn recognize(self: &Arc<Self>, connection: &ClientConnection) -> Option<ProxyConnection> {
        let is_trusted = match connection.peer.ip() {
            Some(ip) => self.contains(ip),
            None => !connection.stream.is_tls(),
        };
        if !is_trusted {
            return None;
        }
        connection.permit.mark_logged_in();
        Some(ProxyConnection {
            proxies: Arc::clone(self),
            peer: connection.peer,
            id: connection.id,
        })
    }

    fn contains(&self, ip: IpAddr) -> bool {
        self.networks.iter().any(|network| network.contains(ip))
    }
}

impl ProxyConnection {
    /// Returns the client of a request: the last hop that is not a trusted proxy. The client may
    /// have forged anything before that (RFC 7239 §8.1). An unknown port is 0.
    pub fn client(&self, headers: &HeaderMap) -> PeerAddress {
        let local = match self.peer {
            PeerAddress::Tcp { local, .. } => local,
            PeerAddress::Unix => SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)),
        };
        let lines = headers.get_all("x-forwarded-for").into_iter().rev();
        // Split bytes, so that a client cannot make the proxy's part of the line unreadable.
        let hops = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
        let mut client = self.peer;
        for address in hops.map_while(parse_hop) {
            client = PeerAddress::Tcp { address, local };
            if !self.proxies.contains(address.ip()) {
                break;
            }
        }
        client
    }

    /// Runs a request within its client's limits. `respond` reports a login to the permit.
    pub async fn serve<F, B, E>(
        self,
        client: PeerAddress,
        respond: impl FnOnce(Arc<ConnectionPermit>) -> F,
    ) -> Result<Response<B>, E>
    where
        F: Future<Output = Result<Response<B>, E>>,
        B: Default,
    {
        let (listener, id) = (self.proxies.listener, self.id);
        let Ok(permit) = self.proxies.requests.admit(client.ip()).map(Arc::new) else {
            debug!(%client, "request refused by the connection limits");
            return Ok(empty_response(StatusCode::SERVICE_UNAVAILABLE));
        };
        let login = permit.login_signal();
        let deadline = self.proxies.requests.limits().login_timeout;
        let overdue = async move {
            if let Some(deadline) = deadline
                && timeout(deadline, login.wait()).await.is_err()
            {
                return;
            }
            pending::<()>().await;
        };
        // It replaces the connection's span: the fail2ban filter expects only one.
        let span = info_span!(parent: None, "session", %id, listener, peer = %client);
        let response = respond(Arc::clone(&permit)).instrument(span);
        tokio::select! {
            biased;
            response = response => response,
            () = overdue => Ok(empty_response(StatusCode::REQUEST_TIMEOUT)),
        }
    }
}

fn empty_response<B: Default>(status: StatusCode) -> Response<B> {
    let mut response = Response::new(B::default());
    *response.status_mut() = status;
    response
}

/// Parses an address, to which some proxies add brackets, a port or a zone.
fn parse_hop(hop: &[u8]) -> Option<SocketAddr> {
    let text = std::str::from_utf8(hop).ok()?.trim();
    text.parse::<SocketAddr>().ok().or_else(|| {
        let ip = text.trim_matches(['[', ']']).split('%').next()?;
        Some(SocketAddr::new(ip.parse::<IpAddr>().ok()?.to_canonical(), 0))
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use hyper::header::HeaderValue;

    use super::*;
    use crate::{ShutdownSignal, Stream};

    fn peer(ip: &str) -> PeerAddress {
        let address = SocketAddr::new(ip.parse().unwrap(), 0);
        PeerAddress::Tcp { address, local: address }
    }

    fn connect(ip: &str) -> Option<ProxyConnection> {
        let limits =
            ConnectionLimits { connections_per_address_max: 1, ..ConnectionLimits::default() };
        let limiter = ConnectionLimiter::new(limits.clone());
        let connection = ClientConnection {
            stream: Stream::duplex(16).0,
            peer: peer(ip),
            id: SessionId::next(),
            permit: limiter.admit(None).unwrap(),
            shutdown: ShutdownSignal::never(),
        };
        let proxies = ReverseProxies::new("web", vec!["10.0.0.0/30".parse().unwrap()], limits);
        let proxy = proxies.recognize(&connection);
        assert_eq!(limiter.counts().pending, usize::from(proxy.is_none()));
        proxy
    }

    #[test]
    fn forwarded_client_is_the_last_untrusted_hop() {
        assert!(connect("10.0.0.4").is_none());
        let proxy = connect("10.0.0.1").unwrap();
        for (lines, expected) in [
            ("", "10.0.0.1"),
            ("192.0.2.1", "192.0.2.1"),
            ("127.0.0.1, 192.0.2.1,10.0.0.2", "192.0.2.1"),
            ("127.0.0.1\n192.0.2.1\n10.0.0.2", "192.0.2.1"),
            ("\"ü, 192.0.2.1:4711", "192.0.2.1"),
            ("192.0.2.1, unknown, 10.0.0.2", "10.0.0.2"),
            ("::ffff:192.0.2.1", "192.0.2.1"),
            ("[2001:db8::1]", "2001:db8::1"),
            ("[2001:db8::1]:4711", "2001:db8::1"),
            ("fe80::1%eth0", "fe80::1"),
        ] {
            let mut headers = HeaderMap::new();
            for line in lines.lines() {
                headers
                    .append("x-forwarded-for", HeaderValue::from_bytes(line.as_bytes()).unwrap());
            }
            assert_eq!(proxy.client(&headers).ip(), peer(expected).ip(), "{lines}");
        }
    }

    async fn slow_request(proxy: &ProxyConnection, ip: &str, logs_in: bool) -> u16 {
        let response = proxy.clone().serve(peer(ip), move |permit| async move {
            if logs_in {
                permit.mark_logged_in();
            }
            tokio::time::sleep(Duration::from_secs(3_600)).await;
            Ok::<_, ()>(Response::new(()))
        });
        response.await.unwrap().status().as_u16()
    }

    #[tokio::test(start_paused = true)]
    async fn limits_apply_to_each_forwarded_client() {
        let proxy = connect("10.0.0.1").unwrap();
        let (first, second, other) = tokio::join!(
            slow_request(&proxy, "192.0.2.1", false),
            slow_request(&proxy, "192.0.2.1", false),
            slow_request(&proxy, "192.0.2.2", true),
        );
        assert_eq!((first.min(second), first.max(second), other), (408, 503, 200));
        assert_eq!(slow_request(&proxy, "192.0.2.1", true).await, 200);
    }
}
