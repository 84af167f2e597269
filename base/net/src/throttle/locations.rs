//! Networks from which users have logged in.

use std::{
    collections::HashMap,
    net::IpAddr,
    time::{Duration, Instant},
};

use super::LoginNameHash;
use crate::network::mask;

/// Maximum number of cached user and network pairs: about 15 MB. On overflow the cache is cleared
/// and refilled on demand.
const LOCATIONS_MAX: usize = 200_000;

/// Interval at which a known login network is reported again, to keep its entry in the persistent
/// table fresh.
const REPORT_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// Known user and network pairs, with the time each was last reported.
#[derive(Debug, Default)]
pub(super) struct LoginLocations(HashMap<(LoginNameHash, IpAddr), Instant>);

impl LoginLocations {
    /// Records a login. Returns its network if that should be reported to other processes.
    pub(super) fn record_login(
        &mut self,
        account: LoginNameHash,
        address: IpAddr,
        now: Instant,
    ) -> Option<IpAddr> {
        let location = provider_prefix_of(address);
        let reported_at = self.0.get(&(account, location));
        if reported_at.is_some_and(|reported_at| now.duration_since(*reported_at) < REPORT_INTERVAL)
        {
            return None;
        }
        self.insert(account, location, now);
        Some(location)
    }

    /// Adds a user's login network that another process has reported.
    pub(super) fn insert(&mut self, account: LoginNameHash, location: IpAddr, now: Instant) {
        if self.0.len() >= LOCATIONS_MAX {
            self.0.clear();
        }
        self.0.insert((account, location), now);
    }

    pub(super) fn contains(&self, account: LoginNameHash, address: IpAddr) -> bool {
        self.0.contains_key(&(account, provider_prefix_of(address)))
    }
}

/// Returns the prefix that approximates an ISP's address pool: the /24 for IPv4, the /48 for IPv6
/// (RFC 6177 §2).
pub(super) fn provider_prefix_of(address: IpAddr) -> IpAddr {
    let address = address.to_canonical();
    let prefix_len = if address.is_ipv4() { 24 } else { 48 };
    mask(address, prefix_len).unwrap_or(address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_is_told_once_a_day() {
        let (mut locations, now) = (LoginLocations::default(), Instant::now());
        let user = LoginNameHash::from_name("u");
        let mut login =
            |address: &str, at| locations.record_login(user, address.parse().unwrap(), at);
        assert_eq!(login("192.0.2.7", now), Some([192, 0, 2, 0].into()));
        assert_eq!(login("192.0.2.8", now), None);
        assert!(login("192.0.3.8", now).is_some());
        assert!(login("2001:db8:0:1::7", now).is_some());
        assert_eq!(login("2001:db8:0:2::7", now), None);
        assert!(login("192.0.2.7", now + REPORT_INTERVAL).is_some());
    }
}
