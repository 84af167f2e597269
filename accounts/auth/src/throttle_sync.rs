//! Shares failed logins between a cluster's front ends through the table
//! [`LOGIN_FAILURES`].
//!
//! The [`LoginThrottle`] decides from in-memory state which clients to delay. In the background,
//! while there are logins, each front end writes its new failures to one row every
//! [`THROTTLE_SYNC_INTERVAL`] and reads the other front ends' rows. A failure therefore counts on
//! all front ends within two seconds, even if the one that saw it goes down. An idle front end
//! reads nothing until its first login attempt.
//!
//! Besides these rows ([`ClusterBroadcast`]), the table holds the locations that users have logged
//! in from, keyed by `p`, user and network. Locations are looked up only for users who are under
//! attack or are being delayed by other clients' failures.

use std::{net::IpAddr, sync::Arc, time::Duration};

use futures::{StreamExt, TryStreamExt, future::BoxFuture, stream};
use mailrook_net::{LoginNameHash, LoginThrottle, LoginThrottleUpdate};
use mailrook_pacing::LogLimiter;
use mailrook_shared_state::{Change, ClusterBroadcast, Codec, Table, table_ids::LOGIN_FAILURES};
use mailrook_store_api::{SharedTables, StoreError};
use mailrook_types::Timestamp;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::LOG_INTERVAL;

/// Interval between throttle syncs. After one interval to write and one to read, a failed login
/// counts on all front ends within two seconds.
pub const THROTTLE_SYNC_INTERVAL: Duration = Duration::from_secs(1);

/// Number of throttle syncs that follow a login attempt, since an attacker is likely to keep
/// guessing.
const SYNCS_AFTER_LOGIN: u32 = 10;

/// Lifetime of a row of failed logins; equal to the time for which the throttle counts them.
const ROW_LIFETIME: Duration = Duration::from_secs(600);

/// A user's known login network expires after this long without a login from it.
const LOCATION_LIFETIME: Duration = Duration::from_secs(90 * 24 * 3600);

/// Maximum number of known login networks read per user.
const LOCATIONS_READ_MAX: u32 = 100;

/// Maximum number of users under attack whose known login networks are read per sync; each requires
/// a query to all shards.
const ACCOUNTS_PER_SYNC_MAX: usize = 16;

/// Maximum number of concurrent lookups of known login networks for throttled users.
const CONCURRENT_LOOKUPS_MAX: usize = 16;

/// Known login networks. The keys carry the information.
const LOCATIONS: Table<Vec<u8>> = Table::new(LOGIN_FAILURES, Codec::BYTES);

static SYNC_FAILURE_LOG: LogLimiter = LogLimiter::once_per(LOG_INTERVAL);

/// Synchronizes one front end's login throttle with the other front ends.
pub struct LoginThrottleSync {
    throttle: Arc<LoginThrottle>,
    shared: Arc<dyn SharedTables>,
    notices: ClusterBroadcast,
    /// Failed logins and known login networks not yet written to the table.
    pending_update: LoginThrottleUpdate,
    /// Users under attack whose known login networks have not been read yet.
    attacked_accounts: Vec<LoginNameHash>,
}

impl LoginThrottleSync {
    /// Creates the sync task for this process's throttle.
    pub fn new(throttle: Arc<LoginThrottle>, shared: Arc<dyn SharedTables>) -> LoginThrottleSync {
        LoginThrottleSync {
            throttle,
            notices: ClusterBroadcast::new(Arc::clone(&shared), LOGIN_FAILURES, ROW_LIFETIME),
            shared,
            pending_update: LoginThrottleUpdate::default(),
            attacked_accounts: Vec::new(),
        }
    }

    /// Runs the throttle sync loop until it is cancelled. Failed writes are retried; logins never
    /// block on the sync.
    pub fn run(self) -> BoxFuture<'static, ()> {
        Box::pin(self.run_unboxed())
    }

    async fn run_unboxed(mut self) {
        loop {
            self.throttle.wait_for_attempt().await;
            for _ in 0..SYNCS_AFTER_LOGIN {
                if let Err(error) = self.sync().await
                    && let Some(untold) = SYNC_FAILURE_LOG.try_take(std::time::Instant::now())
                {
                    tracing::warn!(%error, untold, "cannot share failed login counts with other nodes; using local counts only");
                }
                sleep(THROTTLE_SYNC_INTERVAL).await;
            }
        }
    }

    /// Writes pending updates and reads the other front ends' rows.
    ///
    /// # Errors
    /// Fails if the table is unavailable. Pending updates are retried in the next sync, which may
    /// duplicate some of them.
    pub async fn sync(&mut self) -> Result<(), StoreError> {
        self.pending_update.merge(&self.throttle.take_update());
        if !self.pending_update.is_empty() {
            self.store_locations().await?;
            self.notices.publish(encode(&self.pending_update)).await?;
            self.pending_update = LoginThrottleUpdate::default();
        }
        for row in self.notices.receive().await? {
            self.throttle.apply_update(&decode(&row));
        }
        self.answer_location_queries().await?;
        self.load_locations().await
    }

    async fn store_locations(&self) -> Result<(), StoreError> {
        let expires = Some(Timestamp::now().saturating_add(LOCATION_LIFETIME));
        let put = |(account, location)| {
            LOCATIONS.put(&location_key(account, location), &vec![1], expires)
        };
        let changes = self.pending_update.locations().map(put).collect();
        Change::apply_all(&*self.shared, changes).await.map(drop)
    }

    /// Looks up the known login networks of users whose logins are being delayed.
    async fn answer_location_queries(&self) -> Result<(), StoreError> {
        let look_up = async |(account, location)| {
            let key = location_key(account, location);
            let is_known = LOCATIONS.get(&*self.shared, &key).await?.is_some();
            Ok::<_, StoreError>(is_known.then_some((account, location)))
        };
        let queries = self.throttle.take_location_queries().into_iter().map(look_up);
        let found: Vec<_> =
            stream::iter(queries).buffer_unordered(CONCURRENT_LOOKUPS_MAX).try_collect().await?;
        let mut update = LoginThrottleUpdate::default();
        for (account, location) in found.into_iter().flatten() {
            update.add_location(account, location);
        }
        self.throttle.apply_update(&update);
        Ok(())
    }

    /// Reads the known login networks of users under attack, in batches.
    async fn load_locations(&mut self) -> Result<(), StoreError> {
        self.attacked_accounts.extend(self.throttle.take_attacked_accounts());
        for _ in 0..ACCOUNTS_PER_SYNC_MAX {
            let Some(account) = self.attacked_accounts.last().copied() else {
                break;
            };
            let prefix = location_prefix(account);
            let entries = LOCATIONS.scan(&*self.shared, &prefix, LOCATIONS_READ_MAX);
            let mut update = LoginThrottleUpdate::default();
            for (key, _) in entries.await?.rows {
                let location = key.strip_prefix(prefix.as_slice());
                if let Some(location) =
                    location.and_then(|location| std::str::from_utf8(location).ok()?.parse().ok())
                {
                    update.add_location(account, location);
                }
            }
            self.throttle.apply_update(&update);
            self.attacked_accounts.pop();
        }
        Ok(())
    }
}

/// Stored row format. Append-only: the variant index is the format version.
#[derive(Serialize, Deserialize)]
enum ThrottleRow {
    V1 {
        addresses: Vec<(IpAddr, i32)>,
        accounts: Vec<([u8; 16], i32)>,
        places: Vec<([u8; 16], IpAddr)>,
    },
}

fn encode(update: &LoginThrottleUpdate) -> Vec<u8> {
    let accounts = update.accounts().map(|(account, n)| (account.0, n));
    let places = update.locations().map(|(account, location)| (account.0, location));
    let row = ThrottleRow::V1 {
        addresses: update.addresses().collect(),
        accounts: accounts.collect(),
        places: places.collect(),
    };
    postcard::to_vec(&row).expect("serializing to memory cannot fail")
}

/// Decodes a row. A row written by a newer version decodes as empty.
fn decode(row: &[u8]) -> LoginThrottleUpdate {
    let mut update = LoginThrottleUpdate::default();
    let Ok(ThrottleRow::V1 { addresses, accounts, places }) = postcard::from_bytes(row) else {
        return update;
    };
    for (address, failures) in addresses {
        update.add_address(address, failures);
    }
    for (account, failures) in accounts {
        update.add_account(LoginNameHash(account), failures);
    }
    for (account, location) in places {
        update.add_location(LoginNameHash(account), location);
    }
    update
}

fn location_prefix(account: LoginNameHash) -> Vec<u8> {
    [b"p".as_slice(), &account.0].concat()
}

fn location_key(account: LoginNameHash, location: IpAddr) -> Vec<u8> {
    [location_prefix(account), location.to_string().into_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use mailrook_net::{LoginAttemptFacts, LoginThrottleSettings};
    use mailrook_store_memory::MemoryCluster;

    use super::*;

    const ATTACKER: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 7));

    fn ip(n: u8) -> IpAddr {
        [198, 51, n, 7].into()
    }

    fn at(address: IpAddr) -> LoginAttemptFacts {
        LoginAttemptFacts::at(address)
    }

    /// Front end: its throttle, its exchange, and its process.
    fn front(twin: &MemoryCluster) -> (Arc<LoginThrottle>, LoginThrottleSync, MemoryCluster) {
        let throttle = Arc::new(LoginThrottle::new(LoginThrottleSettings::default()));
        let process = twin.connect_process();
        let exchange = LoginThrottleSync::new(Arc::clone(&throttle), Arc::new(process.clone()));
        (throttle, exchange, process)
    }

    #[tokio::test]
    async fn who_guessed_at_one_front_end_waits_at_all() {
        let twin = MemoryCluster::new();
        let (first, mut tells, _) = front(&twin);
        let (second, mut hears, _) = front(&twin);
        hears.sync().await.unwrap();
        for _ in 0..7 {
            first.record_failure(at(ATTACKER));
        }
        tells.sync().await.unwrap();
        hears.sync().await.unwrap();
        assert_eq!(second.delay(at(ATTACKER)).as_secs(), 2);
        // A row counts once, and not where it comes from.
        hears.sync().await.unwrap();
        tells.sync().await.unwrap();
        assert_eq!(second.delay(at(ATTACKER)), first.delay(at(ATTACKER)));
        // A front end that starts when the first is gone reads it, too.
        drop((first, tells));
        let (third, mut hears, _) = front(&twin);
        hears.sync().await.unwrap();
        assert_eq!(third.delay(at(ATTACKER)).as_secs(), 2);
    }

    #[tokio::test]
    async fn who_has_logged_in_from_there_is_let_through_everywhere() {
        let twin = MemoryCluster::new();
        let (first, mut tells, _) = front(&twin);
        let (user, home) = (LoginNameHash::from_name("u@a.test"), ip(200));
        first.record_success(at(home).with_account(user));
        tells.sync().await.unwrap();
        // By then the rows have expired.
        twin.advance_log_time(2 * ROW_LIFETIME);
        let (second, mut hears, _) = front(&twin);
        for n in 0..25 {
            second.record_failure(at(ip(n)).with_account(user));
        }
        assert!(second.delay(at(home).with_account(user)) > Duration::ZERO);
        hears.sync().await.unwrap();
        assert_eq!(second.delay(at(home).with_account(user)), Duration::ZERO);
        assert!(second.delay(at(ip(201)).with_account(user)) > Duration::ZERO);
    }

    #[tokio::test]
    async fn who_shares_an_address_with_who_guesses_waits_only_to_be_known() {
        let twin = MemoryCluster::new();
        let (first, mut tells, _) = front(&twin);
        let user = at(ATTACKER).with_account(LoginNameHash::from_name("u@a.test"));
        first.record_success(user);
        tells.sync().await.unwrap();
        twin.advance_log_time(2 * ROW_LIFETIME);
        let (second, mut hears, _) = front(&twin);
        for _ in 0..12 {
            second.record_failure(at(ATTACKER));
        }
        let begin = std::time::Instant::now();
        let stranger = at(ATTACKER).with_account(LoginNameHash::from_name("v@a.test"));
        let waits = crate::throttle_delay::wait_for_throttle(&second, user, begin);
        let exchange = async {
            // Once the user waits.
            tokio::task::yield_now().await;
            hears.sync().await.unwrap();
        };
        tokio::join!(waits, exchange);
        assert!(begin.elapsed() < Duration::from_secs(10));
        assert_eq!(second.delay(stranger).as_secs(), 20);
    }

    #[tokio::test]
    async fn what_cannot_be_told_now_is_told_later() {
        let twin = MemoryCluster::new();
        let (first, mut tells, process) = front(&twin);
        let (second, mut hears, _) = front(&twin);
        for _ in 0..6 {
            first.record_failure(at(ATTACKER));
        }
        process.set_reachable(false);
        assert!(tells.sync().await.is_err());
        process.set_reachable(true);
        tells.sync().await.unwrap();
        hears.sync().await.unwrap();
        assert_eq!(second.delay(at(ATTACKER)).as_secs(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn two_seconds_are_enough() {
        let twin = MemoryCluster::new();
        let (first, tells, _) = front(&twin);
        let (second, hears, _) = front(&twin);
        let running = [tokio::spawn(tells.run()), tokio::spawn(hears.run())];
        for throttle in [&first, &second] {
            throttle.delay(at(ATTACKER));
        }
        sleep(Duration::from_millis(10)).await;
        for _ in 0..6 {
            first.delay(at(ATTACKER));
            first.record_failure(at(ATTACKER));
        }
        assert_eq!(second.delay(at(ATTACKER)), Duration::ZERO);
        sleep(Duration::from_millis(2_050)).await;
        assert_eq!(second.delay(at(ATTACKER)).as_secs(), 1);
        running.iter().for_each(|task| task.abort());
    }
}
