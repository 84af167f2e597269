//! Connects the console's status overview and the metric history to the running server.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use futures::future::BoxFuture;
use mailrook_admin_api::ServerStatus;
use mailrook_admin_cluster::LocalNode;
use mailrook_admin_server::ServerHost;
use mailrook_health::{LocalTopology, MailCounters, SpamOutcomes, StatusSource, record_history};
use mailrook_supervisor::Supervisor;

use crate::server::running_server::RunningServer;

/// Starts the jobs that serve the overview, record the metric history and shed clients.
pub fn start_monitoring(jobs: &mut Supervisor, running: &Arc<RunningServer>, store: LocalNode) {
    jobs.spawn_graceful("overview", Arc::clone(running), |running, shutdown| {
        Box::pin(running.overview.run(&**running, shutdown))
    });
    if store.peers.is_some() {
        let context = (Arc::clone(running), store.node.node_id());
        jobs.spawn("replica-sync", context, |(running, node)| {
            Box::pin(running.rolling_update.wait_until_synced(running, *node))
        });
        jobs.spawn("client-shedding", Arc::clone(running), |running| {
            Box::pin(running.shed_clients_while_degraded())
        });
        jobs.spawn("partition-watch", Arc::clone(running), |running| {
            Box::pin(running.shed_clients_while_partitioned())
        });
    }
    let context = (Arc::clone(running), store);
    jobs.spawn_graceful("metric-history", context, |(running, store), shutdown| {
        let (counters, health) = (move || mail_counters(running), &running.health_metrics.history);
        Box::pin(record_history(store.clone(), counters, health, shutdown))
    });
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
        spam: filter.map_or(0, |filter| read(&filter.junk) + read(&filter.refused_by_score)),
        accept_us: read(&smtp.accept_microseconds),
        outcomes: SpamOutcomes {
            caught: read(&smtp.copies_junk)
                + filter.map_or(0, |filter| read(&filter.refused_by_score)),
            reported: read(&running.verdicts.reported),
            rescued: read(&running.verdicts.rescued),
        },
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
        self.local_node().as_ref().map(LocalTopology::of).unwrap_or_default()
    }
}
