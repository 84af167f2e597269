//! Requests of other nodes' programs, for the part of the server that they are for.

use std::sync::Weak;

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use mailrook_cluster::ScrubRequest;
use mailrook_control::PeerService;

use super::{
    backup::{BackupQuestion, BackupService},
    erasure::{ErasureRequest, ErasureService},
    health::{HealthRequest, HealthService},
    scrub::ScrubService,
    sessions::PeerSessionService,
};

/// Answers requests about sessions, backups, erasure, health and the scrub.
pub struct PeerRequestRouter {
    pub sessions: PeerSessionService,
    pub backups: Weak<BackupService>,
    pub health: HealthService,
    pub erasure: ErasureService,
    pub scrub: Weak<ScrubService>,
}

impl PeerService for PeerRequestRouter {
    fn handle_request(&self, request: Bytes) -> BoxFuture<'static, Result<Vec<u8>, String>> {
        if serde_json::from_slice::<HealthRequest>(&request).is_ok() {
            return std::future::ready(self.health.answer()).boxed();
        }
        if let Ok(request) = serde_json::from_slice::<ErasureRequest>(&request) {
            return self.erasure.clone().answer(request).boxed();
        }
        if let Ok(request) = serde_json::from_slice::<ScrubRequest>(&request) {
            let scrub = self.scrub.upgrade();
            return async move {
                let response = scrub.ok_or("this node is stopping")?.answer(request).await;
                serde_json::to_vec(&response).map_err(|error| error.to_string())
            }
            .boxed();
        }
        // Each kind refuses the other's names. A name that neither knows is refused by the sessions, in the words by which
        // other versions recognise that.
        let Ok(question) = serde_json::from_slice::<BackupQuestion>(&request) else {
            return self.sessions.handle_request(request);
        };
        let backups = self.backups.upgrade();
        async move {
            let backups = backups.ok_or("this node is stopping")?;
            let answer = backups.answer(question).await?;
            serde_json::to_vec(&answer).map_err(|error| error.to_string())
        }
        .boxed()
    }
}
