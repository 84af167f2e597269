//! Per-client and per-user limits that apply across all nodes.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use mailrook_net::UserSessionLimiter;
use mailrook_smtp_server::SmtpServer;
use mailrook_store_client::StoreClient;
use mailrook_supervisor::Supervisor;
use mailrook_transport::LinkState;
use mailrook_types::NodeId;
use murder_proxy_sessions::ConnectionCountExchange;
use tokio::time::sleep;
use tracing::debug;

use super::{accept::MailPort, running_server::RunningServer, settings};

/// Retry interval for getting this process's client ID from the directory.
const ASKED_AGAIN_AFTER: Duration = Duration::from_secs(5);

/// Limits the sessions of each user, and shares all per-address and per-user counts with the other
/// nodes until the server stops.
pub fn share(
    running: &Arc<RunningServer>,
    ports: &[MailPort],
    client: &StoreClient,
    jobs: &mut Supervisor,
) {
    let (users, has_rates) = {
        let config = running.config.read();
        let exempt = settings::networks(&config.connections.exempt);
        let users_max = usize::try_from(config.connections.per_user_max).unwrap_or(usize::MAX);
        let smtp = &config.smtp;
        let has_rates =
            smtp.client_messages_per_minute > 0 || smtp.client_recipients_per_minute > 0;
        (UserSessionLimiter::new(users_max, exempt), has_rates)
    };
    let registry = running.acceptors.mail_access_server.registry();
    registry.set_user_limiter(Arc::clone(&users));
    let store = running.store.read().clone();
    let Some(store) = store.filter(|store| store.cluster.is_some()) else {
        return;
    };
    let limiters: BTreeMap<_, _> =
        (ports.iter()).map(|port| (port.service, Arc::clone(&port.limiter))).collect();
    let context = (store, limiters, users);
    jobs.spawn_graceful("connection-counts", context, |(store, limiters, users), shutdown| {
        let network = Arc::clone(&store.network);
        let counts = ConnectionCountExchange::new(
            store.node.node_id(),
            limiters.clone(),
            Arc::clone(users),
            Arc::new(move |node| network.link_state(NodeId(node)) == LinkState::Up),
            Arc::new(store.client.clone()),
        );
        counts.run(shutdown)
    });
    if has_rates && ports.iter().any(|port| port.service == "smtp") {
        let context = (running.acceptors.front(), client.clone());
        jobs.spawn("client-rate-sync", context, |(front, client)| {
            Box::pin(share_client_rates(front.clone(), client.clone()))
        });
    }
}

/// Shares the per-client rate counters of port 25 with the other nodes.
async fn share_client_rates(front: SmtpServer, client: StoreClient) {
    let process = loop {
        match client.client_id().await {
            Ok(id) => break id,
            Err(error) => {
                debug!(%error, "cannot share client rates; rate limits on port 25 count only this node")
            }
        }
        sleep(ASKED_AGAIN_AFTER).await;
    };
    front.client_usage_sync(process, Arc::new(client)).run().await;
}
