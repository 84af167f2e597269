//! Per-user session limit across all services.

use std::{collections::HashMap, fmt, net::IpAddr, sync::Arc, time::Instant};

use mailrook_types::AccountId;
use parking_lot::Mutex;

use super::{
    busiest,
    remote_counts::{ProcessReachability, RemoteCounts},
};
use crate::IpNetwork;

/// Counts and limits the sessions of each user. Like a
/// [`ConnectionLimiter`](crate::ConnectionLimiter), it can span several processes that exchange
/// reports.
#[derive(Debug)]
pub struct UserSessionLimiter {
    sessions_max: usize,
    exempt: Vec<IpNetwork>,
    counted: Mutex<UserSessions>,
}

#[derive(Debug, Default)]
struct UserSessions {
    here: HashMap<AccountId, usize>,
    remote: RemoteCounts<AccountId>,
}

/// Permit for one session, released on drop.
pub struct UserSessionPermit {
    limiter: Arc<UserSessionLimiter>,
    /// Account that the session is counted against; `None` if the session is exempt.
    account: Option<AccountId>,
}

impl UserSessionLimiter {
    /// Creates a limiter that allows `sessions_max` sessions per user. Sessions from `exempt`
    /// networks are not counted, because a webmail server opens one per click.
    pub fn new(sessions_max: usize, exempt: Vec<IpNetwork>) -> Arc<UserSessionLimiter> {
        Arc::new(UserSessionLimiter { sessions_max, exempt, counted: Mutex::default() })
    }

    /// Maximum sessions per user.
    pub fn sessions_max(&self) -> usize {
        self.sessions_max
    }

    /// Counts a session of a user at this address (`None` on a unix socket); returns `None` if the user has too many.
    pub fn admit(
        self: &Arc<UserSessionLimiter>,
        account: AccountId,
        address: Option<IpAddr>,
    ) -> Option<UserSessionPermit> {
        let is_exempt = address.is_none_or(|address| {
            let mut exempt = self.exempt.iter();
            exempt.any(|network| network.contains(address))
        });
        if !is_exempt {
            let mut counted = self.counted.lock();
            let here = counted.here.get(&account).copied().unwrap_or(0);
            if here + counted.remote.count(&account, Instant::now()) >= self.sessions_max {
                return None;
            }
            counted.here.insert(account, here + 1);
        }
        Some(UserSessionPermit {
            limiter: Arc::clone(self),
            account: (!is_exempt).then_some(account),
        })
    }

    /// Returns up to `most` users with at least `from` sessions, busiest first, for reporting to
    /// other processes.
    pub fn busiest_users(&self, from: usize, most: usize) -> Vec<(AccountId, usize)> {
        let counted = self.counted.lock();
        let counts = counted.here.iter().map(|(account, count)| (*account, *count));
        busiest(counts, from, most)
    }

    /// Replaces the counts reported by another process. They expire after ten seconds.
    pub fn set_remote_counts(
        &self,
        process: u64,
        busiest: impl IntoIterator<Item = (AccountId, usize)>,
    ) {
        let mut counted = self.counted.lock();
        let busiest = busiest.into_iter();
        counted.remote.update(process, busiest, Instant::now());
    }

    /// Sets the callback that reports whether another process is reachable. Sessions of unreachable
    /// processes are not counted.
    pub fn set_reachability(&self, is_reached: ProcessReachability) {
        self.counted.lock().remote.set_reachability(is_reached);
    }
}

impl Drop for UserSessionPermit {
    fn drop(&mut self) {
        let Some(account) = self.account else {
            return;
        };
        let mut counted = self.limiter.counted.lock();
        if let Some(count) = counted.here.get_mut(&account) {
            *count -= 1;
            if *count == 0 {
                counted.here.remove(&account);
            }
        }
    }
}

impl fmt::Debug for UserSessionPermit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "UserSessionPermit({:?})", self.account)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const USER: AccountId = AccountId(7);

    fn ip(text: &str) -> Option<IpAddr> {
        Some(text.parse().unwrap())
    }

    #[test]
    fn a_user_has_so_many_sessions_wherever_they_come_from() {
        let limiter = UserSessionLimiter::new(2, IpNetwork::loopback().to_vec());
        let held = ["192.0.2.1", "2001:db8::1"].map(|from| limiter.admit(USER, ip(from)).unwrap());
        assert!(limiter.admit(USER, ip("192.0.2.2")).is_none());
        assert!(limiter.admit(AccountId(8), ip("192.0.2.1")).is_some());
        // The site's webmail, and programs on this machine.
        for exempt in [ip("127.0.0.1"), None] {
            assert!(limiter.admit(USER, exempt).is_some());
        }
        drop(held);
        assert!(limiter.counted.lock().here.is_empty());
        assert!(limiter.admit(USER, ip("192.0.2.2")).is_some());
    }

    #[test]
    fn sessions_elsewhere_count_while_their_process_is_reached() {
        let [first, second] = [0, 1].map(|_| UserSessionLimiter::new(3, Vec::new()));
        let client = ip("192.0.2.1");
        let held = [client; 2].map(|client| first.admit(USER, client).unwrap());
        let report = first.busiest_users(2, 10);
        assert_eq!(report, [(USER, 2)]);
        second.set_remote_counts(1, report);
        let here = second.admit(USER, client).unwrap();
        assert!(second.admit(USER, client).is_none());
        second.set_reachability(Arc::new(|_| false));
        assert!(second.admit(USER, client).is_some());
        drop((held, here));
        assert!(first.busiest_users(1, 10).is_empty());
    }
}
