//! Connection limits: in total, per address and per user, before and after login.
//!
//! IPv6 addresses are counted per /64, because one client controls a whole /64 (RFC 6177).
//!
//! A limit can also span several processes: each reports its busiest addresses to the others
//! ([`ConnectionLimiter::busiest_addresses`], [`ConnectionLimiter::set_remote_counts`]). The caller
//! transports these reports.

mod remote_counts;
mod user_sessions;

use std::{
    cmp::Reverse,
    collections::HashMap,
    fmt,
    net::IpAddr,
    os::fd::RawFd,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::{IpNetwork, network::mask};
pub use remote_counts::ProcessReachability;
use remote_counts::RemoteCounts;
pub use user_sessions::{UserSessionLimiter, UserSessionPermit};

/// Limits for a set of listeners.
#[derive(Clone, Debug)]
pub struct ConnectionLimits {
    /// Maximum total connections. Each costs a file descriptor and about 10 to 25 KB.
    pub connections_max: usize,
    /// Maximum connections per address.
    pub connections_per_address_max: usize,
    /// Maximum connections per address across all processes that exchange reports. With `None`,
    /// only the local limit applies.
    pub connections_per_address_cluster_max: Option<usize>,
    /// Maximum unauthenticated connections.
    pub pending_max: usize,
    /// Maximum unauthenticated connections per address. Enforced only once half of `pending_max` is
    /// in use, so that a whole office can reconnect at once, for example after a failover.
    pub pending_per_address_max: usize,
    /// Time allowed for login; `None` for services without login (port 25). This is a hard limit on
    /// all activity before login; the session may apply a shorter one with a proper reply.
    pub login_timeout: Option<Duration>,
    /// Networks exempt from the per-address limits, such as a webmail or monitoring host.
    pub exempt: Vec<IpNetwork>,
    /// Highest file descriptor that a connection may have. The kernel assigns the lowest free
    /// one, so the rest stay available for the process's files.
    pub descriptor_max: RawFd,
}

impl Default for ConnectionLimits {
    fn default() -> ConnectionLimits {
        ConnectionLimits {
            connections_max: 20_000,
            // A company behind one address: 200 people with 10 connections each.
            connections_per_address_max: 2_000,
            connections_per_address_cluster_max: None,
            pending_max: 4_096,
            pending_per_address_max: 100,
            // RFC 9051 §5.4 allows any pre-login timeout. Three minutes is enough to type a
            // password into telnet.
            login_timeout: Some(Duration::from_secs(180)),
            exempt: IpNetwork::loopback().to_vec(),
            descriptor_max: RawFd::MAX,
        }
    }
}

/// Reason for refusing a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ConnectionRefusal {
    /// [`ConnectionLimits::connections_max`], [`ConnectionLimits::pending_max`] or
    /// [`ConnectionLimits::descriptor_max`] is reached.
    TooManyConnections,
    /// [`ConnectionLimits::connections_per_address_max`], its cluster-wide equivalent, or
    /// [`ConnectionLimits::pending_per_address_max`] is reached.
    TooManyFromAddress,
    /// The process is [still starting](crate::refuse_until_ready), or
    /// [sheds its clients](ConnectionLimiter::set_shedding).
    NotReady,
}

/// Current connection counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConnectionCounts {
    /// All connections.
    pub total: usize,
    /// Connections that have not logged in.
    pub pending: usize,
}

/// Cumulative connection counts since the process started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConnectionTotals {
    /// Admitted connections.
    pub admitted: u64,
    /// Refused connections, for whatever reason.
    pub refused: u64,
    /// Connections closed by the login timeout.
    pub login_timeouts: u64,
}

/// Counts connections and enforces limits. Listeners that share a limiter share its limits.
#[derive(Debug)]
pub struct ConnectionLimiter {
    initial: ConnectionLimits,
    settled: OnceLock<ConnectionLimits>,
    counted: Mutex<LimiterState>,
}

#[derive(Debug, Default)]
struct LimiterState {
    totals: ConnectionTotals,
    all: ConnectionCounts,
    by_address: HashMap<IpAddr, ConnectionCounts>,
    remote: RemoteCounts<IpAddr>,
    uncounted: Vec<IpNetwork>,
    is_shedding: bool,
}

/// Permit for one connection, released on drop.
pub struct ConnectionPermit {
    limiter: Arc<ConnectionLimiter>,
    /// Address that the connection is counted against; `None` if it is not counted per address.
    address: Option<IpAddr>,
    login: Arc<LoginSignal>,
}

/// Signal by which a session notifies the login timer of a successful login.
#[derive(Debug, Default)]
pub(crate) struct LoginSignal {
    is_done: AtomicBool,
    changed: Notify,
}

impl LoginSignal {
    pub(crate) async fn wait(&self) {
        while !self.is_done.load(Ordering::Acquire) {
            self.changed.notified().await;
        }
    }
}

impl ConnectionLimiter {
    /// Creates a limiter with these limits.
    pub fn new(limits: ConnectionLimits) -> Arc<ConnectionLimiter> {
        Arc::new(ConnectionLimiter {
            initial: limits,
            settled: OnceLock::new(),
            counted: Mutex::default(),
        })
    }

    /// Replaces the limits once, for a port that opened before all its settings were known.
    pub fn settle_limits(&self, limits: ConnectionLimits) {
        self.settled.get_or_init(|| limits);
    }

    /// Returns the configured limits.
    pub fn limits(&self) -> &ConnectionLimits {
        self.settled.get().unwrap_or(&self.initial)
    }

    /// Returns the prefix that identifies a client, for use by other per-client limits. `None` if
    /// the client is exempt or on a Unix socket.
    pub fn client_prefix(&self, address: Option<IpAddr>) -> Option<IpAddr> {
        let exempt = |address: &IpAddr| {
            let exempt = &self.limits().exempt;
            exempt.iter().any(|network| network.contains(*address))
        };
        address.filter(|address| !exempt(address)).map(client_prefix_of)
    }

    /// Current connection counts.
    pub fn counts(&self) -> ConnectionCounts {
        self.counted.lock().all
    }

    /// Cumulative connection counts since the process started.
    pub fn totals(&self) -> ConnectionTotals {
        self.counted.lock().totals
    }

    /// Returns up to `most` addresses with at least `from` connections, busiest first, for
    /// reporting to other processes.
    pub fn busiest_addresses(&self, from: usize, most: usize) -> Vec<(IpAddr, usize)> {
        let counted = self.counted.lock();
        let by_address = counted.by_address.iter();
        busiest(by_address.map(|(address, counts)| (*address, counts.total)), from, most)
    }

    /// Replaces the counts reported by another process. They expire after ten seconds.
    pub fn set_remote_counts(
        &self,
        process: u64,
        busiest: impl IntoIterator<Item = (IpAddr, usize)>,
    ) {
        let mut counted = self.counted.lock();
        counted.remote.update(process, busiest.into_iter(), Instant::now());
    }

    /// Sets the callback that reports whether another process is reachable. Connections of
    /// unreachable processes are not counted.
    pub fn set_reachability(&self, is_reached: ProcessReachability) {
        self.counted.lock().remote.set_reachability(is_reached);
    }

    /// Replaces the networks whose new connections are not counted by address, besides
    /// [`ConnectionLimits::exempt`].
    pub fn set_uncounted(&self, networks: Vec<IpNetwork>) {
        self.counted.lock().uncounted = networks;
    }

    /// Sets whether all new connections are refused, so that clients try another server.
    pub fn set_shedding(&self, is_shedding: bool) {
        self.counted.lock().is_shedding = is_shedding;
    }

    /// Refuses a connection whose descriptor exceeds [`ConnectionLimits::descriptor_max`].
    pub(crate) fn check_descriptor(&self, fd: Option<RawFd>) -> Result<(), ConnectionRefusal> {
        if fd.is_some_and(|fd| fd > self.limits().descriptor_max) {
            self.counted.lock().totals.refused += 1;
            return Err(ConnectionRefusal::TooManyConnections);
        }
        Ok(())
    }

    pub(crate) fn count_login_timeout(&self) {
        self.counted.lock().totals.login_timeouts += 1;
    }

    /// Counts a new connection, unless a limit is reached. `address` is `None` on a unix socket.
    pub fn admit(
        self: &Arc<ConnectionLimiter>,
        address: Option<IpAddr>,
    ) -> Result<ConnectionPermit, ConnectionRefusal> {
        let mut counted = self.counted.lock();
        let admitted = self.reserve(&mut counted, address);
        match &admitted {
            Ok(_) => counted.totals.admitted += 1,
            Err(_) => counted.totals.refused += 1,
        }
        let address = admitted?;
        Ok(ConnectionPermit { limiter: Arc::clone(self), address, login: Arc::default() })
    }

    fn reserve(
        &self,
        counted: &mut LimiterState,
        address: Option<IpAddr>,
    ) -> Result<Option<IpAddr>, ConnectionRefusal> {
        if counted.is_shedding {
            return Err(ConnectionRefusal::NotReady);
        }
        if counted.all.total >= self.limits().connections_max
            || counted.all.pending >= self.limits().pending_max
        {
            return Err(ConnectionRefusal::TooManyConnections);
        }
        let address = self.reserve_address(counted, address)?;
        counted.all.add_pending();
        Ok(address)
    }

    /// Counts a connection against its address, unless the address is exempt. Returns the counted
    /// address.
    fn reserve_address(
        &self,
        counted: &mut LimiterState,
        address: Option<IpAddr>,
    ) -> Result<Option<IpAddr>, ConnectionRefusal> {
        let limits = self.limits();
        let address = address.filter(|ip| !counted.uncounted.iter().any(|one| one.contains(*ip)));
        let Some(address) = self.client_prefix(address) else {
            return Ok(None);
        };
        let known = counted.by_address.get(&address).copied().unwrap_or_default();
        let is_full_everywhere = limits.connections_per_address_cluster_max.is_some_and(|max| {
            let elsewhere = counted.remote.count(&address, Instant::now());
            known.total + elsewhere >= max
        });
        let is_pending_scarce = counted.all.pending >= limits.pending_max / 2;
        if known.total >= limits.connections_per_address_max
            || (is_pending_scarce && known.pending >= limits.pending_per_address_max)
            || is_full_everywhere
        {
            return Err(ConnectionRefusal::TooManyFromAddress);
        }
        counted.by_address.entry(address).or_default().add_pending();
        Ok(Some(address))
    }

    fn update_counts(&self, address: Option<IpAddr>, change: impl Fn(&mut ConnectionCounts)) {
        let mut counted = self.counted.lock();
        change(&mut counted.all);
        if let Some(address) = address
            && let Some(of_address) = counted.by_address.get_mut(&address)
        {
            change(of_address);
            if of_address.total == 0 {
                counted.by_address.remove(&address);
            }
        }
    }
}

impl ConnectionCounts {
    fn add_pending(&mut self) {
        self.total += 1;
        self.pending += 1;
    }
}

impl ConnectionPermit {
    /// Marks the client as logged in: the connection is no longer pending, and the login timeout is
    /// cancelled. Idempotent.
    pub fn mark_logged_in(&self) {
        if !self.login.is_done.swap(true, Ordering::AcqRel) {
            self.limiter.update_counts(self.address, |counts| counts.pending -= 1);
            self.login.changed.notify_waiters();
            self.login.changed.notify_one();
        }
    }

    /// Counts a proxied connection against the real client address. Call this before login.
    pub(crate) fn assign_address(
        &mut self,
        address: Option<IpAddr>,
    ) -> Result<(), ConnectionRefusal> {
        debug_assert!(self.address.is_none(), "a connection is counted for only one address");
        let mut counted = self.limiter.counted.lock();
        match self.limiter.reserve_address(&mut counted, address) {
            Ok(address) => {
                self.address = address;
                Ok(())
            }
            Err(refusal) => {
                counted.totals.admitted -= 1;
                counted.totals.refused += 1;
                Err(refusal)
            }
        }
    }

    pub(crate) fn login_signal(&self) -> Arc<LoginSignal> {
        Arc::clone(&self.login)
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.mark_logged_in();
        self.limiter.update_counts(self.address, |counts| counts.total -= 1);
    }
}

impl fmt::Debug for ConnectionPermit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Admission").field("address", &self.address).finish_non_exhaustive()
    }
}

/// Returns up to `most` keys with at least `from` connections, busiest first.
fn busiest<K: Copy + Ord>(
    counts: impl Iterator<Item = (K, usize)>,
    from: usize,
    most: usize,
) -> Vec<(K, usize)> {
    let mut busiest: Vec<_> = counts.filter(|(_, count)| *count >= from).collect();
    busiest.sort_unstable_by_key(|(key, count)| (Reverse(*count), *key));
    busiest.truncate(most);
    busiest
}

/// Returns the prefix that identifies one client: the IPv4 address, or the /64 of an IPv6 address
/// (RFC 6177 §2).
pub fn client_prefix_of(address: IpAddr) -> IpAddr {
    let address = address.to_canonical();
    let prefix_len = if address.is_ipv4() { 32 } else { 64 };
    mask(address, prefix_len).unwrap_or(address)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> Option<IpAddr> {
        Some(text.parse().unwrap())
    }

    #[test]
    fn counts_by_address_and_in_all() {
        let limits = ConnectionLimits {
            connections_max: 4,
            connections_per_address_max: 2,
            pending_max: 3,
            pending_per_address_max: 1,
            ..ConnectionLimits::default()
        };
        let limiter = ConnectionLimiter::new(limits);
        let a = limiter.admit(ip("192.0.2.1")).unwrap();
        assert_eq!(
            limiter.admit(ip("192.0.2.1")).err(),
            Some(ConnectionRefusal::TooManyFromAddress)
        );
        a.mark_logged_in();
        a.mark_logged_in();
        let b = limiter.admit(ip("::ffff:192.0.2.1")).unwrap();
        b.mark_logged_in();
        assert_eq!(
            limiter.admit(ip("192.0.2.1")).err(),
            Some(ConnectionRefusal::TooManyFromAddress)
        );
        let c = limiter.admit(ip("2001:db8::1")).unwrap();
        assert_eq!(
            limiter.admit(ip("2001:db8::ffff")).err(),
            Some(ConnectionRefusal::TooManyFromAddress)
        );
        assert_eq!(limiter.counts(), ConnectionCounts { total: 3, pending: 1 });
        let d = limiter.admit(None).unwrap();
        assert_eq!(
            limiter.admit(ip("127.0.0.1")).err(),
            Some(ConnectionRefusal::TooManyConnections)
        );
        drop((a, b, c, d));
        assert_eq!(limiter.counts(), ConnectionCounts::default());
        assert!(limiter.counted.lock().by_address.is_empty());
    }

    #[test]
    fn many_of_one_address_log_in_at_once_while_there_is_room() {
        let limiter = ConnectionLimiter::new(ConnectionLimits {
            pending_max: 20,
            pending_per_address_max: 2,
            ..ConnectionLimits::default()
        });
        let office: Vec<_> = (0..10).map(|_| limiter.admit(ip("192.0.2.1"))).collect();
        assert!(office.iter().all(Result::is_ok));
        // The other half is for others.
        let more = limiter.admit(ip("192.0.2.1"));
        assert_eq!(more.err(), Some(ConnectionRefusal::TooManyFromAddress));
        let other = [(); 2].map(|()| limiter.admit(ip("192.0.2.2")).unwrap());
        assert!(limiter.admit(ip("192.0.2.2")).is_err());
        drop((office, other));
        assert!(limiter.admit(ip("192.0.2.1")).is_ok());
    }

    #[test]
    fn counts_what_other_processes_have() {
        let [first, second] = [0, 1].map(|_| {
            ConnectionLimiter::new(ConnectionLimits {
                connections_per_address_cluster_max: Some(5),
                ..ConnectionLimits::default()
            })
        });
        let [busy, other] = ["192.0.2.1", "192.0.2.2"].map(ip);
        let held = [busy, busy, busy, other].map(|address| first.admit(address).unwrap());
        let busiest = first.busiest_addresses(2, 10);
        assert_eq!(busiest, [(busy.unwrap(), 3)]);
        second.set_remote_counts(1, busiest);
        let here = [busy, busy].map(|address| second.admit(address).unwrap());
        assert_eq!(second.admit(busy).err(), Some(ConnectionRefusal::TooManyFromAddress));
        assert!(second.admit(other).is_ok());
        drop(held);
        second.set_remote_counts(1, first.busiest_addresses(2, 10));
        assert!(second.admit(busy).is_ok());
        drop(here);
    }

    #[test]
    fn exempts_who_is_exempt() {
        let limiter = ConnectionLimiter::new(ConnectionLimits {
            connections_per_address_max: 0,
            ..ConnectionLimits::default()
        });
        assert!(limiter.admit(ip("127.0.0.1")).is_ok());
        assert!(limiter.admit(ip("192.0.2.1")).is_err());
        assert_eq!(limiter.client_prefix(ip("127.0.0.1")), None);
        assert_eq!(limiter.client_prefix(None), None);
        assert_eq!(limiter.client_prefix(ip("::ffff:192.0.2.1")), ip("192.0.2.1"));
        assert_eq!(limiter.client_prefix(ip("2001:db8::1:2:3:4")), ip("2001:db8::"));
        assert!(limiter.counted.lock().by_address.is_empty());
    }
}
