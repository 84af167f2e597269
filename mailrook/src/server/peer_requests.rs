//! The services that this node offers to other nodes.

use std::sync::{Arc, Weak};

use mailrook_admin_cluster::{ErasureService, FaultsRequest, LocalNode, NodeFaults};
use mailrook_control::{PeerCallError, PeerService, PeerServices};
use mailrook_health::HealthRequest;

use super::{outgoing::SenderRequest, running_server::RunningServer};

/// Registers all services. The store holds the registry, so its references to the server are weak.
pub fn services(running: &Arc<RunningServer>, local: &LocalNode) -> PeerServices {
    let mut services = PeerServices::default();
    running.backups.register(&mut services);
    running.cold.register(&mut services);
    let erasure = ErasureService::new(local);
    services.register(PeerService::Erasure, move |request| {
        let response = erasure.clone().answer(request);
        async move { response.await.map_err(PeerCallError::Refused) }
    });
    let server = Arc::downgrade(running);
    services.register(PeerService::Faults, move |_: FaultsRequest| {
        std::future::ready(upgrade(&server).and_then(|server| {
            let store = server.local_node().ok_or_else(stopping)?;
            Ok(NodeFaults::local(&*store.network, &store.other_members(), &server.scrub))
        }))
    });
    let server = Arc::downgrade(running);
    services.register(PeerService::Health, move |_: HealthRequest| {
        let server = upgrade(&server);
        async move {
            let server = server?;
            let status = server.refreshed_local_status().await;
            let report = server.health_report(&status);
            Ok(report.with_unreached(server.local_node().as_ref()))
        }
    });
    let server = Arc::downgrade(running);
    services.register(PeerService::Sender, move |_: SenderRequest| {
        let server = upgrade(&server);
        async move {
            let server = server?;
            let Some(standby) = server.spf_standby.clone() else {
                return Ok(None);
            };
            Ok(standby.report(&server).await)
        }
    });
    let server = Arc::downgrade(running);
    services.register(PeerService::Settings, move |request| {
        let server = upgrade(&server);
        async move { Ok(server?.answer_settings_request(&request).await) }
    });
    let scrub = Arc::downgrade(&running.scrub);
    services.register(PeerService::Scrub, move |request| {
        let scrub = upgrade(&scrub);
        async move { Ok(scrub?.answer(request).await) }
    });
    let sessions = Arc::downgrade(&running.sessions.here);
    services.register(PeerService::Sessions, move |request| {
        let sessions = upgrade(&sessions);
        async move { sessions?.answer(request).map_err(PeerCallError::Refused) }
    });
    services
}

fn upgrade<T>(service: &Weak<T>) -> Result<Arc<T>, PeerCallError> {
    service.upgrade().ok_or_else(stopping)
}

fn stopping() -> PeerCallError {
    PeerCallError::Refused(mailrook_transport::NODE_STOPPING.to_owned())
}
