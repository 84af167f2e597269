//! Connection to one name server: UDP first, with fallback to TCP, and backoff after a timeout.

use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

use hickory_net::{
    NetError,
    tcp::TcpClientStream,
    udp::UdpClientStream,
    xfer::{DnsExchange, DnsHandle, DnsRequestSender, FirstAnswer},
};
use hickory_proto::{
    op::{DnsRequest, DnsRequestOptions, DnsResponse, Query},
    rr::{Name, RecordType},
};
use parking_lot::Mutex;
use tokio::{
    pin,
    sync::Notify,
    time::{sleep, timeout},
};

use super::runtime::Runtime;

/// Time for which an unresponsive server is queried last. One query per period tries it first, to
/// detect recovery.
const UNRESPONSIVE_BACKOFF: Duration = Duration::from_secs(30);

/// Delay after which a query is also sent over TCP. Some firewalls drop UDP only.
const TCP_DELAY: Duration = Duration::from_secs(1);

/// Time for which only TCP is used after TCP worked and UDP did not.
const TCP_ONLY_DURATION: Duration = Duration::from_secs(300);

/// Maximum concurrent queries per TCP connection. Hickory queues further queries for a separate
/// connection.
const TCP_QUERIES_MAX: usize = 256;

/// Timeouts of a query to one server.
#[derive(Clone, Copy, Debug)]
pub(super) struct QueryTimeouts {
    /// Timeout for the response.
    pub(super) attempt_timeout: Duration,
    /// Number of UDP retransmissions within `attempt_timeout`.
    pub(super) retries: usize,
}

/// Name server with its connection and health.
pub(super) struct NameServer {
    address: SocketAddr,
    timeouts: QueryTimeouts,
    /// Owns the connection tasks, which stop when this value is dropped.
    runtime: Runtime,
    connection: tokio::sync::Mutex<Option<DnsExchange<Runtime>>>,
    health: Mutex<Health>,
}

#[derive(Default)]
struct Health {
    answered_over_udp: Option<Instant>,
    backoff_until: Option<Instant>,
    tcp_only_until: Option<Instant>,
}

impl NameServer {
    pub(super) fn new(address: SocketAddr, patience: QueryTimeouts) -> NameServer {
        NameServer {
            address,
            timeouts: patience,
            runtime: Runtime::default(),
            connection: tokio::sync::Mutex::default(),
            health: Mutex::default(),
        }
    }

    pub(super) fn address(&self) -> SocketAddr {
        self.address
    }

    /// True if other servers should be queried first. When the backoff expires, one caller gets
    /// `false` and thereby probes the server.
    pub(super) fn is_backing_off(&self) -> bool {
        let now = Instant::now();
        let mut health = self.health.lock();
        match health.backoff_until {
            Some(until) if now < until => true,
            Some(_) => {
                health.backoff_until = Some(now + UNRESPONSIVE_BACKOFF);
                false
            }
            None => false,
        }
    }

    /// Returns the server's complete response, whatever its code.
    pub(super) async fn query(&self, request: &DnsRequest) -> Result<DnsResponse, NetError> {
        let began = Instant::now();
        let tcp_only_until = self.health.lock().tcp_only_until;
        let is_tcp = tcp_only_until.is_some_and(|until| began < until);
        let asking = async {
            match is_tcp {
                true => self.query_over_tcp(request).await,
                false => self.query_udp_then_tcp(request).await,
            }
        };
        // The timeout may come from the queried name's authoritative servers, in which case this
        // server still works for other names.
        let probing = async {
            sleep(self.timeouts.attempt_timeout / 2).await;
            self.is_responsive(is_tcp).await
        };
        pin!(asking, probing);
        let (answer, is_there) = tokio::select! {
            biased;
            answer = &mut asking => match answer {
                Ok(answer) => (Ok(answer), true),
                Err(error) => (Err(error), self.is_responsive(is_tcp).await),
            },
            is_there = &mut probing => {
                let answer = asking.await;
                let is_there = is_there || answer.is_ok();
                (answer, is_there)
            }
        };
        let mut health = self.health.lock();
        if is_there {
            health.backoff_until = None;
        } else {
            health.backoff_until = Some(Instant::now() + UNRESPONSIVE_BACKOFF);
            health.tcp_only_until = None;
        }
        drop(health);
        answer
    }

    /// Queries the root's NS records, which every server can answer.
    async fn is_responsive(&self, is_tcp: bool) -> bool {
        let query = Query::query(Name::root(), RecordType::NS);
        let request = DnsRequest::from_query(query, DnsRequestOptions::default());
        let asking = async {
            match is_tcp {
                true => self.query_over_tcp(&request).await,
                false => self.query_over_udp(&request).await,
            }
        };
        let answer = timeout(self.timeouts.attempt_timeout / 3, asking).await;
        answer.is_ok_and(|answer| answer.is_ok())
    }

    async fn query_udp_then_tcp(&self, request: &DnsRequest) -> Result<DnsResponse, NetError> {
        let began = Instant::now();
        let has_failed = Notify::new();
        let delay = TCP_DELAY.min(self.timeouts.attempt_timeout / 2);
        let tcp = async {
            let _ = timeout(delay, has_failed.notified()).await;
            self.query_over_tcp(request).await
        };
        let udp = self.query_over_udp(request);
        pin!(tcp, udp);
        let answer = tokio::select! {
            answer = &mut udp => match answer {
                Ok(answer) => {
                    self.health.lock().answered_over_udp = Some(Instant::now());
                    if !answer.truncation {
                        return Ok(answer);
                    }
                    // RFC 7766 §5
                    has_failed.notify_one();
                    return tcp.await;
                }
                Err(_) => {
                    has_failed.notify_one();
                    tcp.await?
                }
            },
            answer = &mut tcp => match answer {
                Ok(answer) => answer,
                Err(error) => return match udp.await? {
                    answer if answer.truncation => Err(error),
                    answer => Ok(answer),
                },
            },
        };
        let mut health = self.health.lock();
        if health.answered_over_udp.is_none_or(|at| at < began) {
            health.tcp_only_until = Some(Instant::now() + TCP_ONLY_DURATION);
        }
        Ok(answer)
    }

    async fn query_over_udp(&self, request: &DnsRequest) -> Result<DnsResponse, NetError> {
        let QueryTimeouts { attempt_timeout: attempt, retries } = self.timeouts;
        let times = u8::try_from(retries).unwrap_or(u8::MAX).saturating_add(1);
        let mut request = request.clone();
        request.options_mut().retry_interval = attempt / u32::from(times);
        let mut client = UdpClientStream::builder(self.address, self.runtime.clone())
            .with_timeout(Some(attempt))
            .with_max_retries(times)
            .build();
        client.send_message(request).first_answer().await
    }

    /// Uses the open connection, or a new one if the server has closed it.
    async fn query_over_tcp(&self, request: &DnsRequest) -> Result<DnsResponse, NetError> {
        let cached = self.connection.lock().await.clone();
        if let Some(cached) = cached {
            match cached.send(request.clone()).first_answer().await {
                Ok(answer) => return Ok(answer),
                Err(NetError::Timeout) => {
                    self.connection.lock().await.take();
                    return Err(NetError::Timeout);
                }
                Err(_) => {}
            }
        }
        let attempt = self.timeouts.attempt_timeout;
        let runtime = self.runtime.clone();
        let connecting =
            TcpClientStream::exchange(self.address, None, attempt, Some(TCP_QUERIES_MAX), runtime);
        let connection = timeout(attempt, connecting).await.map_err(|_| NetError::Timeout)??;
        *self.connection.lock().await = Some(connection.clone());
        connection.send(request.clone()).first_answer().await
    }
}
