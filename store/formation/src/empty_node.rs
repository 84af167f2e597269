//! Driver of an empty node: reports its state, asks the founders for theirs, and executes the steps
//! of the founding protocol.

use std::{
    future::ready,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use mailrook_cluster::RestoredPart;
use mailrook_control::{NodeCredentialFiles, renew_joining_key};
use mailrook_transport::{
    ChannelBinding, FormationHandler, FormationServer, JoinToken, NodeRequestError, claimed_cluster,
};
use parking_lot::Mutex;
use tokio::{
    net::TcpListener,
    time::{Instant, sleep},
};

use crate::{
    FormationError, NodeSetup, WaitObserver, commitment,
    decision::{
        EmptyState, FoundingId, MachineState, Observation, Obstacle, Step, decide, list_causes,
    },
    protocol::{Request, Response, VerifiedRequest, call, failed},
    secret::ClusterSecret,
};

/// Shortest pause between attempts. The pause is a tenth of the time waited so far.
const PAUSE_MIN: Duration = Duration::from_millis(200);

/// Longest pause between attempts.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Pause after a token was left unused, because the cluster allows only 100 of those.
const UNUSED_TOKEN_PAUSE: Duration = Duration::from_secs(5);

impl NodeSetup {
    /// Waits until this empty machine has founded or joined a cluster, and answers the other
    /// founders on `listeners` meanwhile.
    ///
    /// # Errors
    /// Fails only if the data directory cannot be used.
    pub fn converge<'a>(
        &'a self,
        secret_file: &'a Path,
        listeners: Vec<TcpListener>,
        on_wait: WaitObserver<'a>,
    ) -> BoxFuture<'a, Result<(), FormationError>> {
        Box::pin(async move {
            let mut founders =
                Vec::from_iter(self.founders.iter().map(|at| at.to_ascii_lowercase()));
            founders.sort();
            let state = EmptyState {
                process: rand::random(),
                name: self.member.name.clone(),
                founders,
                veto: self.veto(),
                commitment: commitment::load(&self.cluster_dir)?,
            };
            let node = Arc::new(EmptyNode {
                setup: self.clone(),
                secret_file: secret_file.to_owned(),
                state: Mutex::new(state),
            });
            let server = FormationServer::new(Arc::clone(&node) as _)
                .map_err(|error| FormationError::Local(error.to_string()))?;
            let serving = Vec::from_iter(listeners.into_iter().map(|port| server.serve(port)));
            let converged = tokio::select! {
                converged = node.run(on_wait) => Some(converged),
                _ = join_all(serving) => None,
            };
            converged.ok_or_else(|| FormationError::Local("cluster.listen is empty".to_owned()))?
        })
    }

    fn veto(&self) -> Option<String> {
        if self.member.front.is_some() {
            return Some("a founder needs \"store\" in its `roles`".to_owned());
        }
        let credentials = NodeCredentialFiles::in_folder(&self.cluster_dir);
        credentials.belong_to_member().then(|| {
            format!(
                "it has a member's credentials but no store: mount {}, or delete {} and restart it",
                self.store_dir.display(),
                self.cluster_dir.display()
            )
        })
    }
}

struct EmptyNode {
    setup: NodeSetup,
    secret_file: PathBuf,
    state: Mutex<EmptyState>,
}

impl EmptyNode {
    async fn run(&self, on_wait: WaitObserver<'_>) -> Result<(), FormationError> {
        let begun = Instant::now();
        loop {
            match self.attempt(on_wait).await {
                Err(FormationError::Refused(reason) | FormationError::Unreachable(reason)) => {
                    on_wait(&reason);
                }
                finished => return finished,
            }
            sleep((begun.elapsed() / 10).clamp(PAUSE_MIN, PAUSE_MAX)).await;
        }
    }

    /// Takes steps until this machine is a node, or has to wait.
    async fn attempt(&self, on_wait: WaitObserver<'_>) -> Result<(), FormationError> {
        // A command may have filled the data directory meanwhile. To go on reporting it as empty
        // would permit a second cluster.
        if self.setup.existing()?.is_some() {
            self.state.lock().veto = Some("it has just been given a store".to_owned());
            // `cluster init` writes the credentials after the store.
            sleep(PAUSE_MAX).await;
            return Ok(());
        }
        RestoredPart::check_no_restore(&self.setup.store_dir)?;
        // The file may yet be mounted or corrected.
        let secret = ClusterSecret::read(&self.secret_file).map_err(failed)?;
        loop {
            let own = self.state.lock().clone();
            let founders = Vec::from_iter(own.founders.iter().map(|at| observe(&secret, at)));
            let seeds = Vec::from_iter(self.setup.seeds.iter().map(|at| observe_seed(at)));
            let (founders, seeds) = tokio::join!(join_all(founders), join_all(seeds));
            match decide(&own, &founders, &seeds, FoundingId(rand::random())) {
                Step::Wait(reason) => return Err(FormationError::Refused(reason)),
                Step::Commit(founding) => {
                    commitment::save(&self.setup.cluster_dir, founding)?;
                    self.state.lock().commitment = founding;
                }
                Step::Found => {
                    tracing::info!("all founders are empty and committed; founding a new cluster");
                    return self.setup.found().map(drop);
                }
                Step::Join(members) => {
                    let token = self.fetch_token(&secret, members).await?;
                    return self.join(&token, on_wait).await;
                }
            }
        }
    }

    async fn fetch_token(
        &self,
        secret: &ClusterSecret,
        members: Vec<String>,
    ) -> Result<JoinToken, FormationError> {
        let mut refusals = Vec::new();
        for address in members {
            let request = Request::Token {
                name: self.setup.member.name.clone(),
                member_address: address.clone(),
            };
            let cause = match call(secret, &address, &request).await {
                Ok(Response::Token(token)) => return JoinToken::parse(&token).map_err(failed),
                Ok(Response::State(_)) => failed("it is no longer a member"),
                Err(cause) => cause,
            };
            refusals.push((address, cause.to_string()));
        }
        Err(FormationError::Refused(list_causes("member", refusals)))
    }

    async fn join(
        &self,
        token: &JoinToken,
        on_wait: WaitObserver<'_>,
    ) -> Result<(), FormationError> {
        // If an interrupted attempt was admitted, its identity has just been replaced.
        renew_joining_key(&self.setup.cluster_dir)?;
        if let Err(error) = self.setup.join(token, false).await {
            on_wait(&error.to_string());
            sleep(UNUSED_TOKEN_PAUSE).await;
            return Err(error);
        }
        tracing::info!("joined the cluster");
        Ok(())
    }
}

impl FormationHandler for EmptyNode {
    fn handle_formation(
        &self,
        binding: ChannelBinding,
        request: Bytes,
    ) -> BoxFuture<'_, Result<Bytes, NodeRequestError>> {
        let state = Response::State(MachineState::Empty(self.state.lock().clone()));
        let verified = VerifiedRequest::new(&self.secret_file, binding, &request);
        Box::pin(ready(verified.and_then(|request| request.respond(&state))))
    }
}

pub(crate) async fn observe(secret: &ClusterSecret, address: &str) -> Observation {
    let state = match call(secret, address, &Request::State).await {
        Ok(Response::State(state)) => Ok(state),
        Ok(Response::Token(_)) => Err(Obstacle::Unobserved("protocol error".to_owned())),
        Err(error) => Err(Obstacle::Unobserved(error.to_string())),
    };
    let address = address.to_owned();
    Observation { address, state }
}

/// Reads only a seed's certificate, so that a member prevents a founding even if its secret differs.
/// Joining it still needs the proof.
async fn observe_seed(address: &str) -> Observation {
    let state = match claimed_cluster(address).await {
        Ok(cluster) => Ok(MachineState::Member { cluster }),
        Err(error) => Err(Obstacle::Unobserved(error.to_string())),
    };
    let address = address.to_owned();
    Observation { address, state }
}
