//! Connects the console's status overview and the metric history to the running server.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use futures::future::BoxFuture;
use mailrook_admin_api::ServerStatus;
use mailrook_admin_cluster::LocalNode;
use mailrook_admin_server::ServerHost;
use mailrook_health::{LocalTopology, MailCounters, StatusSource, record_history};
use mailrook_net::ShutdownSignal;

use crate::server::running_server::RunningServer;

/// Serves the overview and records the metric history until shutdown.
pub async fn monitor(running: Arc<RunningServer>, store: LocalNode, shutdown: ShutdownSignal) {
    let health = &running.health_metrics.history;
    tokio::join!(
        running.overview.run(&*running, shutdown.clone()),
        record_history(store, || mail_counters(&running), health, shutdown),
    );
}

fn mail_counters(running: &RunningServer) -> MailCounters {
    let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
    let front = running.acceptors.front();
    let (smtp, sender) = (front.metrics(), running.queue.sender_metrics());
    let filter = running.filter.as_ref().map(|filter| filter.metrics());
    MailCounters {
        received: read(&smtp.messages_accepted),
        sent: sender.map_or(0, |sender| read(&sender.delivered)),
        deferred: sender.map_or(0, |sender| read(&sender.deferred)),
        bounced: sender.map_or(0, |sender| read(&sender.failed)),
        rejected: read(&smtp.recipients_refused) + read(&smtp.messages_refused),
        spam: filter.map_or(0, |filter| {
            read(&filter.junk) + read(&filter.refused_by_score)
        }),
        accept_us: read(&smtp.accept_microseconds),
    }
}

impl StatusSource for RunningServer {
    fn cluster_status(&self) -> BoxFuture<'_, ServerStatus> {
        self.cached_status()
    }

    fn own_status(&self) -> ServerStatus {
        self.local_status()
    }

    fn topology(&self) -> LocalTopology {
        self.local_node()
            .as_ref()
            .map(LocalTopology::of)
            .unwrap_or_default()
    }
}
