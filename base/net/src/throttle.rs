//! Login throttling against password guessing: each failure increases the delay before the
//! response. Failures are counted as follows:
//!
//! - failures from an address delay all logins from it, except for users who have logged in from
//!   there before;
//! - failures for a user, from any address, delay that user's logins from unfamiliar networks;
//! - failures for a user from one address delay that user's logins from that address, until one
//!   succeeds;
//! - repeating the same wrong password or token delays only the client that sends it. For everyone
//!   else it counts as one failure, however often a misconfigured phone retries.
//!
//! An attacker therefore cannot lock out the targeted user, or users who share the attacker's
//! address. In [trusted](LoginThrottleSettings::trusted) networks, which many users share (a
//! webmail server, for example), only the targeted user is delayed.
//!
//! If a front end names its client, the attempt counts a second time, as one from that address, and
//! the longer delay applies. The named address therefore never shortens a delay.
//!
//! All state is in memory, so checks need no I/O. Each process exports its failures as a
//! [`LoginThrottleUpdate`] and applies the updates of the others, so that the whole cluster shares
//! the counts. The session applies the delay before it verifies the credentials.

mod failures;
mod locations;
mod update;

#[cfg(test)]
mod tests;

use std::{
    collections::HashSet,
    net::IpAddr,
    time::{Duration, Instant},
};

use mailrook_pacing::Backoff;
use parking_lot::Mutex;
use tokio::sync::{Notify, futures::Notified};

pub use update::{LoginNameHash, LoginThrottleUpdate};

use crate::{IpNetwork, limits::client_prefix_of};
use failures::FailureCounts;
use locations::{LoginLocations, provider_prefix_of};

/// Maximum number of pending lookups of users' known login networks. Beyond it, a network is
/// treated as unknown.
const LOCATION_QUERIES_MAX: usize = 256;

/// Settings of the login throttle.
#[derive(Clone, Debug)]
pub struct LoginThrottleSettings {
    /// Failures allowed per address before delays begin. People mistype, and have several devices
    /// with an old password.
    pub failures_without_delay: u32,
    /// Failures allowed per user, from all addresses, before delays begin. After a password change,
    /// the old one remains on several devices.
    pub account_failures_without_delay: u32,
    /// Initial delay once the allowance is exceeded; doubles with each further failure.
    pub delay_first: Duration,
    /// Maximum delay. Clients time out after 30 to 60 s.
    pub delay_max: Duration,
    /// Time after which a failure expires.
    pub forget_after: Duration,
    /// Maximum number of tracked addresses, and of tracked users. Entries with the oldest failures
    /// are evicted first.
    pub addresses_max: usize,
    /// Networks shared by many users, such as a webmail server. There, one user's failures do not
    /// delay other users.
    pub trusted: Vec<IpNetwork>,
}

impl Default for LoginThrottleSettings {
    fn default() -> LoginThrottleSettings {
        LoginThrottleSettings {
            failures_without_delay: 5,
            account_failures_without_delay: 20,
            delay_first: Duration::from_secs(1),
            delay_max: Duration::from_secs(20),
            forget_after: Duration::from_secs(600),
            addresses_max: 65_536,
            trusted: Vec::new(),
        }
    }
}

/// Digest of a password or token, keyed with a per-process secret.
pub type SecretDigest = [u8; 16];

/// Attributes of a login attempt.
#[derive(Clone, Copy, Debug)]
pub struct LoginAttemptFacts {
    /// Address of the client.
    pub address: IpAddr,
    /// Address that the client, a front end, has named as that of its own client.
    pub originating_ip: Option<IpAddr>,
    /// User named in the attempt; `None` while only a token is known.
    pub account: Option<LoginNameHash>,
    /// Password or token; `None` if it is not sent, as with SCRAM.
    pub secret: Option<SecretDigest>,
}

/// Counters since the process began, and the current number of delayed addresses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LoginThrottleStats {
    /// Number of wrong passwords and tokens, including repeats.
    pub failures: u64,
    /// Number of delayed logins.
    pub delays: u64,
    /// Number of addresses whose logins are currently delayed.
    pub delayed_addresses: usize,
}

/// Tracks failed logins by address and by user, and computes delays.
#[derive(Debug)]
pub struct LoginThrottle {
    settings: LoginThrottleSettings,
    state: Mutex<State>,
    attempted: Notify,
    locations_changed: Notify,
}

#[derive(Debug)]
struct State {
    addresses: FailureCounts<IpAddr>,
    /// Counts by user, and by user at one address ([`LoginNameHash::at_address`]).
    accounts: FailureCounts<LoginNameHash>,
    /// Counts by wrong password or token, and the user it was tried for.
    guesses: FailureCounts<(LoginNameHash, SecretDigest)>,
    /// Addresses that were delayed recently.
    recently_delayed: FailureCounts<IpAddr>,
    locations: LoginLocations,
    /// Pending lookups of whether a user has logged in from a network before.
    location_queries: HashSet<(LoginNameHash, IpAddr)>,
    update: LoginThrottleUpdate,
    trusted: Vec<IpNetwork>,
    totals: LoginThrottleStats,
}

impl LoginAttemptFacts {
    /// Creates an attempt for which only the address is known.
    pub fn at(address: IpAddr) -> LoginAttemptFacts {
        LoginAttemptFacts { address, originating_ip: None, account: None, secret: None }
    }

    /// Adds the user.
    #[must_use]
    pub fn with_account(self, account: LoginNameHash) -> LoginAttemptFacts {
        LoginAttemptFacts { account: Some(account), ..self }
    }

    /// Adds the password or token.
    #[must_use]
    pub fn with_secret(self, secret: SecretDigest) -> LoginAttemptFacts {
        LoginAttemptFacts { secret: Some(secret), ..self }
    }

    /// Returns this attempt, followed by its counterpart from the originating address. That has
    /// another key for the user, so that its success is no credit to direct logins from there.
    fn with_originating(self) -> impl Iterator<Item = LoginAttemptFacts> {
        let is_other = |named: &IpAddr| client_prefix_of(*named) != client_prefix_of(self.address);
        let named = self.originating_ip.filter(is_other).map(|address| LoginAttemptFacts {
            account: self.account.map(LoginNameHash::behind_front_end),
            secret: self.secret,
            ..LoginAttemptFacts::at(address)
        });
        std::iter::once(self).chain(named)
    }

    /// Returns the key for this user at this address, using a fixed placeholder if no user is
    /// named.
    fn account_at_address(&self) -> LoginNameHash {
        let account = self.account.unwrap_or(LoginNameHash([0; 16]));
        account.at_address(client_prefix_of(self.address))
    }

    fn guessed_secret(&self) -> Option<(LoginNameHash, SecretDigest)> {
        Some((self.account_at_address(), self.secret?))
    }
}

impl LoginThrottle {
    /// Throttle without any failures.
    pub fn new(mut settings: LoginThrottleSettings) -> LoginThrottle {
        let (entries_max, forget_after) = (settings.addresses_max, settings.forget_after);
        let state = State {
            addresses: FailureCounts::new(entries_max, forget_after),
            accounts: FailureCounts::new(entries_max, forget_after),
            guesses: FailureCounts::new(entries_max, forget_after),
            recently_delayed: FailureCounts::new(entries_max, forget_after),
            locations: LoginLocations::default(),
            location_queries: HashSet::new(),
            update: LoginThrottleUpdate::default(),
            trusted: std::mem::take(&mut settings.trusted),
            totals: LoginThrottleStats::default(),
        };
        LoginThrottle {
            settings,
            state: Mutex::new(state),
            attempted: Notify::new(),
            locations_changed: Notify::new(),
        }
    }

    /// Replaces the trusted networks.
    pub fn set_trusted_networks(&self, networks: Vec<IpNetwork>) {
        self.state.lock().trusted = networks;
    }

    /// True if the address is shared by many users, so that no per-address limit applies.
    pub fn is_trusted(&self, address: IpAddr) -> bool {
        self.state.lock().is_trusted(address)
    }

    /// True if the attempt's user is known to have logged in from its network before.
    pub fn is_familiar(&self, attempt: LoginAttemptFacts) -> bool {
        let locations = &self.state.lock().locations;
        (attempt.account).is_some_and(|account| locations.contains(account, attempt.address))
    }

    /// Records a failed login.
    pub fn record_failure(&self, attempt: LoginAttemptFacts) {
        self.record_failure_at(attempt, Instant::now());
    }

    fn record_failure_at(&self, attempt: LoginAttemptFacts, now: Instant) {
        let mut state = self.state.lock();
        state.totals.failures += 1;
        for attempt in attempt.with_originating() {
            if attempt.guessed_secret().is_none_or(|guess| state.guesses.add(guess, 1, now) == 1) {
                state.record_failures(attempt, 1, now);
            }
        }
    }

    /// Records a successful login. Clears only this address's failures for the same user; otherwise
    /// an attacker with a valid account could reset the delay while guessing other users'
    /// passwords.
    pub fn record_success(&self, attempt: LoginAttemptFacts) {
        attempt.with_originating().for_each(|attempt| self.record_one_success(attempt));
    }

    fn record_one_success(&self, attempt: LoginAttemptFacts) {
        let Some(account) = attempt.account else {
            return;
        };
        let (mut state, now) = (self.state.lock(), Instant::now());
        if let Some(guess) = attempt.guessed_secret() {
            state.guesses.forget(&guess, now);
        }
        let mistakes = state.accounts.count(&attempt.account_at_address(), now);
        if mistakes > 0 {
            state.record_failures(attempt, -i32::try_from(mistakes).unwrap_or(i32::MAX), now);
        }
        if let Some(location) = state.locations.record_login(account, attempt.address, now) {
            state.update.add_location(account, location);
        }
    }

    /// Returns the delay for a login attempt, measured from its start. If the delay is caused by
    /// other clients' failures and the user is not known to have logged in from this network, a
    /// [lookup](LoginThrottle::take_location_queries) is queued; call again when [the known
    /// networks change](LoginThrottle::locations_changed).
    pub fn delay(&self, attempt: LoginAttemptFacts) -> Duration {
        let delays = attempt.with_originating().map(|each| self.delay_at(each, Instant::now()));
        delays.max().unwrap_or_default()
    }

    fn delay_at(&self, attempt: LoginAttemptFacts, now: Instant) -> Duration {
        self.attempted.notify_one();
        let (settings, address) = (&self.settings, attempt.address);
        let mut state = self.state.lock();
        let repeated = attempt.guessed_secret().map_or(0, |guess| state.guesses.count(&guess, now));
        let own = self.delay_for(repeated, settings.failures_without_delay);
        if state.is_trusted(address) {
            // On a shared address the failures cannot be attributed, so use the larger per-user
            // allowance.
            let mistakes = state.accounts.count(&attempt.account_at_address(), now);
            return own.max(self.delay_for(mistakes, settings.account_failures_without_delay));
        }
        let of_address = state.addresses.count(&client_prefix_of(address), now);
        let of_address = self.delay_for(of_address, settings.failures_without_delay);
        let Some(account) = attempt.account else {
            return own.max(of_address);
        };
        let mistakes = state.accounts.count(&attempt.account_at_address(), now);
        let own = own.max(self.delay_for(mistakes, settings.failures_without_delay));
        let of_account = state.accounts.count(&account, now);
        let of_account = self.delay_for(of_account, settings.account_failures_without_delay);
        let others = of_address.max(of_account);
        if others <= own || state.locations.contains(account, address) {
            return own;
        }
        if state.location_queries.len() < LOCATION_QUERIES_MAX {
            state.location_queries.insert((account, provider_prefix_of(address)));
        }
        others
    }

    /// Records a delayed attempt. Returns true if it is the first recent one from its address.
    pub fn record_delay(&self, attempt: LoginAttemptFacts) -> bool {
        let (mut state, now) = (self.state.lock(), Instant::now());
        state.totals.delays += 1;
        state.recently_delayed.add(client_prefix_of(attempt.address), 1, now) == 1
    }

    /// Returns a future that completes when a known login network is added after this call.
    pub fn locations_changed(&self) -> Notified<'_> {
        self.locations_changed.notified()
    }

    /// Waits until there has been a login attempt since the previous call.
    pub async fn wait_for_attempt(&self) {
        self.attempted.notified().await;
    }

    /// Takes the failed logins and the known login networks to send to other processes.
    pub fn take_update(&self) -> LoginThrottleUpdate {
        std::mem::take(&mut self.state.lock().update)
    }

    /// Applies an update from another process.
    pub fn apply_update(&self, received: &LoginThrottleUpdate) {
        let (mut state, now) = (self.state.lock(), Instant::now());
        for (address, failures) in received.addresses() {
            state.addresses.add(address, failures, now);
        }
        for (account, failures) in received.accounts() {
            state.accounts.add(account, failures, now);
        }
        for (account, location) in received.locations() {
            state.locations.insert(account, location, now);
        }
        drop(state);
        if received.locations().len() > 0 {
            self.locations_changed.notify_waiters();
        }
    }

    /// Takes the users who have used half their failure allowance, each at most once per
    /// [`LoginThrottleSettings::forget_after`]. The caller should
    /// [add](LoginThrottle::apply_update) their known login networks. The result also contains
    /// user-at-address keys, which have none.
    pub fn take_attacked_accounts(&self) -> Vec<LoginNameHash> {
        let from = (self.settings.account_failures_without_delay / 2).max(1);
        self.state.lock().accounts.take_above(from, Instant::now())
    }

    /// Takes the pending lookups: throttled users and their current networks. The caller should
    /// [add](LoginThrottle::apply_update) the networks from which the user has logged in before.
    pub fn take_location_queries(&self) -> HashSet<(LoginNameHash, IpAddr)> {
        std::mem::take(&mut self.state.lock().location_queries)
    }

    /// Counters for monitoring.
    pub fn stats(&self) -> LoginThrottleStats {
        let state = self.state.lock();
        let free = self.settings.failures_without_delay;
        LoginThrottleStats {
            delayed_addresses: state.addresses.count_above(free, Instant::now()),
            ..state.totals
        }
    }

    fn delay_for(&self, failures: u32, free: u32) -> Duration {
        let settings = &self.settings;
        match failures.checked_sub(free + 1) {
            None => Duration::ZERO,
            Some(doublings) => {
                Backoff::new(settings.delay_first, settings.delay_max).delay(doublings)
            }
        }
    }
}

impl State {
    fn is_trusted(&self, address: IpAddr) -> bool {
        self.trusted.iter().any(|network| network.contains(address))
    }

    /// Adds `failures`, which may be negative, to all relevant counts and to the update for other
    /// processes.
    fn record_failures(&mut self, attempt: LoginAttemptFacts, failures: i32, now: Instant) {
        if !self.is_trusted(attempt.address) {
            let site = client_prefix_of(attempt.address);
            self.addresses.add(site, failures, now);
            self.update.add_address(site, failures);
        }
        if let Some(account) = attempt.account {
            for account in [account, attempt.account_at_address()] {
                self.accounts.add(account, failures, now);
                self.update.add_account(account, failures);
            }
        }
    }
}
