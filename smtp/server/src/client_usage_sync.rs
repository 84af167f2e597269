//! Shares client usage between the front ends of a cluster through the table
//! [`BUSY_CLIENTS`], so that the rate limits for port
//! 25 apply cluster-wide.
//!
//! Admission is decided in memory. While clients are connecting, each front end writes one row
//! every [`SYNC_INTERVAL`] with the usage of clients near a limit, and reads the other front ends'
//! rows (a single read if there are none). Usage at one front end therefore counts everywhere
//! within two seconds, even if that front end has died since. An idle front end reads nothing. If
//! the table is unreachable, each front end continues with its local state, and no mail is deferred
//! because of it.

use std::{net::IpAddr, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use mailrook_shared_state::{ClusterBroadcast, table_ids::BUSY_CLIENTS};
use mailrook_store_api::{SharedTables, StoreError};
use mailrook_types::{StoreClientId, Timestamp};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::policy::rate::{ClientUsage, RateLimiter};

/// Interval at which front ends exchange rate limit usage. With the reader's own interval, usage
/// counts everywhere within two seconds.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);

/// Number of sync rounds that follow each client connection, because mail arrives in bursts.
const SYNCS_AFTER_CLIENT: u32 = 10;

/// Lifetime of a front end's row in the table of rate limit usage.
const ROW_LIFETIME: Duration = Duration::from_secs(60);

/// Maximum number of clients per row: 80 KB.
const SHARED_CLIENTS_MAX: usize = 4_096;

/// Task that exchanges clients' rate limit usage with the other front ends.
pub struct ClientUsageSync {
    process: StoreClientId,
    rate: Arc<RateLimiter>,
    notices: ClusterBroadcast,
    /// Message and recipient usage not yet written to the cluster-wide table.
    unsent: [ClientUsage; 2],
}

/// Stored row with a front end's rate limit usage. Append-only: the variant's number is the
/// version.
#[derive(Serialize, Deserialize)]
enum UsageRow {
    V1 {
        /// Process that wrote the row.
        process: u64,
        /// Time when the row was written. A new front end reads only the last minute's rows.
        at: Timestamp,
        /// Connection counts of clients, which older versions exchanged in this row.
        connections: Option<Vec<(IpAddr, usize)>>,
        /// Messages and recipients accepted since the last row.
        usage: [ClientUsage; 2],
    },
}

impl ClientUsageSync {
    pub(crate) fn new(
        process: StoreClientId,
        rate: Arc<RateLimiter>,
        shared: Arc<dyn SharedTables>,
    ) -> ClientUsageSync {
        ClientUsageSync {
            process,
            rate,
            notices: ClusterBroadcast::new(shared, BUSY_CLIENTS, ROW_LIFETIME),
            unsent: Default::default(),
        }
    }

    /// Runs the sync loop for as long as it is polled. Clients never wait for it.
    pub fn run(self) -> BoxFuture<'static, ()> {
        Box::pin(self.run_unboxed())
    }

    async fn run_unboxed(mut self) {
        loop {
            self.rate.wait_for_activity().await;
            for _ in 0..SYNCS_AFTER_CLIENT {
                if let Err(error) = self.sync().await {
                    tracing::debug!(%error, "cannot exchange client usage with other front ends: limits for port 25 count this front end only");
                }
                sleep(SYNC_INTERVAL).await;
            }
        }
    }

    /// Writes changes, and applies the rows of other front ends.
    ///
    /// # Errors
    /// Fails if the table is unreachable. The changes are written in the next round, and some may
    /// then be counted twice.
    pub(crate) async fn sync(&mut self) -> Result<(), StoreError> {
        for (pending, changes) in self.unsent.iter_mut().zip(self.rate.take_unshared_usage()) {
            append_usage(pending, changes);
        }
        if self.unsent.iter().any(|taken| !taken.is_empty()) {
            let row = UsageRow::V1 {
                process: self.process.0,
                at: Timestamp::now(),
                connections: None,
                usage: self.unsent.clone(),
            };
            let row = postcard::to_vec(&row);
            let row = row.expect("serializing numbers and addresses into memory cannot fail");
            self.notices.publish(row).await?;
            self.unsent = Default::default();
        }
        for row in self.notices.receive().await? {
            self.apply_row(&row);
        }
        Ok(())
    }

    /// Applies another front end's row. A row of a newer version is skipped.
    fn apply_row(&self, row: &[u8]) {
        if let Ok(UsageRow::V1 { at, usage: taken, .. }) = postcard::from_bytes(row) {
            self.rate.apply_remote_usage(taken, Timestamp::now().saturating_since(at));
        }
    }
}

/// Appends usage to the pending usage. The oldest entries are dropped if they exceed the size of a
/// row.
fn append_usage(pending: &mut ClientUsage, mut changes: ClientUsage) {
    let room = SHARED_CLIENTS_MAX.saturating_sub(changes.len());
    pending.truncate(room);
    pending.append(&mut changes);
}

#[cfg(test)]
mod tests {
    use mailrook_config::SmtpConfig;
    use mailrook_store_memory::MemoryCluster;

    use super::*;

    const CLIENT: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));

    /// Front end without sessions.
    struct Front {
        rate: Arc<RateLimiter>,
        exchange: ClientUsageSync,
        process: MemoryCluster,
    }

    fn front(twin: &MemoryCluster, id: u64) -> Front {
        let rate = Arc::new(RateLimiter::new(&SmtpConfig {
            client_messages_per_minute: 30,
            client_recipients_per_minute: 50,
            ..SmtpConfig::default()
        }));
        let process = twin.connect_process();
        let shared = Arc::new(process.clone());
        Front {
            exchange: ClientUsageSync::new(StoreClientId(id), Arc::clone(&rate), shared),
            rate,
            process,
        }
    }

    impl Front {
        fn messages(&self) -> usize {
            let taken = (0..100).filter(|_| self.rate.check_message(Some(CLIENT)).is_ok());
            taken.count()
        }
    }

    #[tokio::test]
    async fn what_one_front_end_has_taken_others_do_not_give_again() {
        let twin = MemoryCluster::new();
        let (mut first, mut second) = (front(&twin, 1), front(&twin, 2));
        assert_eq!(first.messages(), 30);
        first.exchange.sync().await.unwrap();
        second.exchange.sync().await.unwrap();
        assert_eq!(second.messages(), 0);
        assert!(second.rate.check_recipient(Some(CLIENT)).is_ok());
        let other = Some([192, 0, 2, 2].into());
        assert!(second.rate.check_message(other).is_ok());

        // Usage counts even if its front end is gone, and for one that starts later.
        drop(first);
        let mut third = front(&twin, 3);
        third.exchange.sync().await.unwrap();
        assert_eq!(third.messages(), 0);
    }

    #[tokio::test]
    async fn without_the_table_each_bounds_its_own() {
        let twin = MemoryCluster::new();
        let (mut first, mut second) = (front(&twin, 1), front(&twin, 2));
        first.process.set_reachable(false);
        assert_eq!(first.messages(), 30);
        assert!(first.exchange.sync().await.is_err());
        assert_eq!(second.messages(), 30);
        // They still receive each other's usage later.
        first.process.set_reachable(true);
        first.exchange.sync().await.unwrap();
        second.exchange.sync().await.unwrap();
        assert_eq!(second.messages(), 0);
    }

    /// Rows in the cluster's log cost disk space on every node.
    #[tokio::test]
    async fn who_sends_little_is_nobody_s_news() {
        let twin = MemoryCluster::new();
        let mut first = front(&twin, 1);
        for n in 0..5_000_u32 {
            let client = Some(IpAddr::from(n.to_be_bytes()));
            first.rate.check_message(client).unwrap();
            first.rate.check_recipient(client).unwrap();
        }
        first.exchange.sync().await.unwrap();
        let shared: &dyn SharedTables = &twin;
        let rows = shared.scan(BUSY_CLIENTS, Vec::new(), 10).await.unwrap();
        assert!(rows.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_front_end_without_clients_asks_for_nothing_and_two_seconds_are_enough() {
        let twin = MemoryCluster::new();
        let (first, second) = (front(&twin, 1), front(&twin, 2));
        let (rate, there) = (Arc::clone(&first.rate), Arc::clone(&second.rate));
        let running = [first, second].map(|front| tokio::spawn(front.exchange.run()));
        sleep(Duration::from_secs(60)).await;
        for rate in [&rate, &there] {
            rate.notify_activity();
        }
        sleep(Duration::from_millis(10)).await;
        while rate.check_message(Some(CLIENT)).is_ok() {}
        sleep(Duration::from_millis(2_050)).await;
        assert!(there.check_message(Some(CLIENT)).is_err());
        running.iter().for_each(|task| task.abort());
    }
}
