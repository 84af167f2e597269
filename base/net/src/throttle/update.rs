//! Failed logins and known login networks, as exchanged between the processes of a cluster.

use std::{collections::HashMap, net::IpAddr};

use sha2::{Digest, Sha256};

/// Maximum addresses, users and login networks (each) per update; the rest are dropped. A full
/// update is 300 KB, which fits in one entry of the cluster-wide tables.
const ENTRIES_MAX: usize = 4_096;

/// Hash of a login name, whether or not the user exists, or of a login name combined with an
/// address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LoginNameHash(pub [u8; 16]);

impl LoginNameHash {
    /// Hashes a login name case-insensitively.
    pub fn from_name(name: &str) -> LoginNameHash {
        LoginNameHash::digest(name.to_lowercase().as_bytes())
    }

    /// Combines the hash with an address, so that the pair can be counted and sent like a user.
    pub(super) fn at_address(self, site: IpAddr) -> LoginNameHash {
        let site = match site {
            IpAddr::V4(site) => site.to_ipv6_mapped(),
            IpAddr::V6(site) => site,
        };
        LoginNameHash::digest(&[self.0, site.octets()].concat())
    }

    /// Derives the key under which the user is counted at addresses that front ends name.
    pub(super) fn behind_front_end(self) -> LoginNameHash {
        LoginNameHash::digest(&[&self.0, b"front end".as_slice()].concat())
    }

    fn digest(text: &[u8]) -> LoginNameHash {
        let digest = Sha256::digest(text);
        let mut key = [0; 16];
        key.copy_from_slice(&digest[..16]);
        LoginNameHash(key)
    }
}

/// Net change in failure counts since the last update, and the networks of successful logins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoginThrottleUpdate {
    addresses: HashMap<IpAddr, i32>,
    accounts: HashMap<LoginNameHash, i32>,
    locations: Vec<(LoginNameHash, IpAddr)>,
}

impl LoginThrottleUpdate {
    /// True if there is nothing to send.
    pub fn is_empty(&self) -> bool {
        self.addresses.is_empty() && self.accounts.is_empty() && self.locations.is_empty()
    }

    /// Failures by address.
    pub fn addresses(&self) -> impl ExactSizeIterator<Item = (IpAddr, i32)> + '_ {
        self.addresses.iter().map(|(address, n)| (*address, *n))
    }

    /// Failures by user.
    pub fn accounts(&self) -> impl ExactSizeIterator<Item = (LoginNameHash, i32)> + '_ {
        self.accounts.iter().map(|(account, n)| (*account, *n))
    }

    /// Users, and networks from which they have logged in.
    pub fn locations(&self) -> impl ExactSizeIterator<Item = (LoginNameHash, IpAddr)> + '_ {
        self.locations.iter().copied()
    }

    /// Adds failures of an address.
    pub fn add_address(&mut self, address: IpAddr, failures: i32) {
        if self.addresses.len() < ENTRIES_MAX || self.addresses.contains_key(&address) {
            let known = self.addresses.entry(address).or_default();
            *known = known.saturating_add(failures);
        }
    }

    /// Adds failures for a user.
    pub fn add_account(&mut self, account: LoginNameHash, failures: i32) {
        if self.accounts.len() < ENTRIES_MAX || self.accounts.contains_key(&account) {
            let known = self.accounts.entry(account).or_default();
            *known = known.saturating_add(failures);
        }
    }

    /// Adds a network from which a user has logged in.
    pub fn add_location(&mut self, account: LoginNameHash, location: IpAddr) {
        if self.locations.len() < ENTRIES_MAX {
            self.locations.push((account, location));
        }
    }

    /// Merges another update into this one.
    pub fn merge(&mut self, other: &LoginThrottleUpdate) {
        for (address, failures) in other.addresses() {
            self.add_address(address, failures);
        }
        for (account, failures) in other.accounts() {
            self.add_account(account, failures);
        }
        for (account, location) in other.locations() {
            self.add_location(account, location);
        }
    }
}
