//! A member's part in formation: it holds back a new cluster until that is replicated, and gives
//! join tokens to machines that prove the secret.

mod replacement;

use std::{
    path::PathBuf,
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use futures::future::BoxFuture;
use mailrook_cluster::Node;
use mailrook_control::{
    ClusterState, NodeCredentialStore, cluster_trust, fetch_cluster_state, node_records,
};
use mailrook_placement::MaskedFaults;
use mailrook_shared_state::{Codec, Setting};
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls, StoreError,
    meta::{NodeRecord, meta_command},
};
use mailrook_transport::{
    ChannelBinding, ClusterNetwork, FormationHandler, JoinToken, NodeRequestError,
};
use mailrook_types::{NodeId, Timestamp};
use parking_lot::Mutex;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout},
};

use crate::{
    FormationError, NodeSetup, WaitObserver,
    absences::Absences,
    commitment,
    decision::{MachineState, unreplicated_groups},
    protocol::{Request, Response, VerifiedRequest, failed},
    revocation::{SECRET_HISTORY, removals},
    secret::ClusterSecret,
};

/// Number of founders; set only until a new cluster is replicated.
const FORMING: Setting<'static, usize> = Setting::new("cluster-forming", Codec::VERSIONED);

/// Interval between checks of a new cluster's replicas.
const FORMING_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Interval between checks of the secret file, and of which nodes are unreachable.
const SECRET_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Lifetime of a token, which its recipient uses at once.
const TOKEN_LIFETIME: Duration = Duration::from_secs(60);

/// Time after which a silent directory is reported to the joining node.
const DIRECTORY_TIMEOUT: Duration = Duration::from_secs(3);

/// Maximum number of replacements that wait for their audit entry: one per node of the largest cluster.
const UNAUDITED_MAX: usize = 1_000;

/// Time after which an empty node that has not asked again counts as stopped.
const REFUSAL_SHOWN_FOR: Duration = Duration::from_secs(30);

const NO_DIRECTORY: &str = "it is starting, or the cluster has no quorum: start the other members, \
                            or see docs/guides/cluster/forming.md if their data is lost";

const REVOKED: &str = "the cluster secret was revoked by a node's removal or a new CA: run \
                       `mailrook cluster secret --renew`, and copy the file to all nodes";

/// Collects the damage that the reachable nodes know of.
pub type FaultSource = Box<dyn Fn(ClusterState) -> BoxFuture<'static, MaskedFaults> + Send + Sync>;

/// Handles to a member whose store is open.
pub struct RunningMember {
    /// Replicas on this node.
    pub node: Arc<Node>,
    /// The cluster's directory, without a cache.
    pub directory: Arc<dyn AccountDirectory>,
    /// Network to the other nodes.
    pub network: Arc<dyn ClusterNetwork>,
    /// Credentials of this node.
    pub credentials: Arc<NodeCredentialStore>,
}

/// Removal of a node in favour of an empty one of the same name.
pub struct Replacement {
    /// The former node.
    pub former: NodeRecord,
    /// Error of the removal, which may have taken effect nevertheless.
    pub error: Option<String>,
}

/// Serves formation requests on a member. Until it is [started](FormationService::start), it only
/// reports that the cluster exists.
pub struct FormationService {
    cluster: u128,
    secret_file: PathBuf,
    member: OnceLock<RunningMember>,
    faults: OnceLock<FaultSource>,
    secret_problem: Mutex<Option<String>>,
    absences: Mutex<Absences>,
    /// Last refusal to replace a node, with its time.
    refusal: Mutex<Option<(NodeId, String, Instant)>>,
    replaced: mpsc::Sender<Replacement>,
    unaudited: tokio::sync::Mutex<mpsc::Receiver<Replacement>>,
}

impl FormationService {
    /// Creates the service of a member of `cluster`.
    pub fn new(cluster: u128, secret_file: PathBuf) -> Arc<FormationService> {
        let (replaced, unaudited) = mpsc::channel(UNAUDITED_MAX);
        Arc::new(FormationService {
            cluster,
            secret_file,
            member: OnceLock::new(),
            faults: OnceLock::new(),
            secret_problem: Mutex::default(),
            absences: Mutex::default(),
            refusal: Mutex::default(),
            replaced,
            unaudited: unaudited.into(),
        })
    }

    /// Starts admitting nodes, and returns once the cluster may serve clients.
    ///
    /// # Errors
    /// Fails if the founding cannot be recorded.
    pub fn start<'a>(
        &'a self,
        member: RunningMember,
        setup: &'a NodeSetup,
        on_wait: WaitObserver<'a>,
    ) -> BoxFuture<'a, Result<(), FormationError>> {
        Box::pin(self.start_unboxed(member, setup, on_wait))
    }

    async fn start_unboxed(
        &self,
        member: RunningMember,
        setup: &NodeSetup,
        on_wait: WaitObserver<'_>,
    ) -> Result<(), FormationError> {
        // The coordinator keeps its commitment until the directory holds back every node that joins.
        if commitment::load(&setup.cluster_dir)?.is_some() {
            let (directory, founders) = (&*member.directory, setup.founders.len());
            if node_records(directory).await?.len() <= 1 {
                FORMING.put(directory, Some(&founders)).await?;
            }
            commitment::save(&setup.cluster_dir, None)?;
        }
        let member = self.member.get_or_init(|| member);
        while let Err(reason) = member.finish_forming().await {
            on_wait(&reason.to_string());
            sleep(FORMING_CHECK_INTERVAL).await;
        }
        Ok(())
    }

    /// Enables replacements in a cluster that holds mail. Only the first call has an effect.
    pub fn set_fault_source(&self, source: FaultSource) {
        let _ = self.faults.set(source);
    }

    /// Follows the secret file, so that the next removal or CA rotation revokes its contents even if
    /// no node has joined with them. Also times the absences of nodes. Never returns.
    pub fn watch_secret(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            loop {
                match self.check_secret_file().await {
                    // An unreachable directory is reported separately. This member may be cut off.
                    Err(FormationError::Unreachable(_)) => {
                        *self.absences.lock() = Absences::default()
                    }
                    checked => {
                        *self.secret_problem.lock() = checked.err().map(|error| error.to_string());
                    }
                }
                sleep(SECRET_CHECK_INTERVAL).await;
            }
        })
    }

    /// Reason why no node can join with this member's secret, with a remedy.
    pub fn secret_problem(&self) -> Option<String> {
        self.secret_problem.lock().clone()
    }

    /// Reason why an empty node is still waiting to replace its unreachable namesake.
    pub fn waiting_replacement(&self) -> Option<String> {
        let (former, why, at) = self.refusal.lock().clone()?;
        let is_absent = !self.absences.lock().of(former).is_zero();
        (is_absent && at.elapsed() < REFUSAL_SHOWN_FOR).then_some(why)
    }

    /// Waits for the next replacement that this member has made, which the caller must audit.
    pub async fn next_replacement(&self) -> Option<Replacement> {
        self.unaudited.lock().await.recv().await
    }

    fn member(&self) -> Result<&RunningMember, FormationError> {
        self.member.get().ok_or_else(|| failed(NO_DIRECTORY))
    }

    async fn check_secret_file(&self) -> Result<(), FormationError> {
        let secret = ClusterSecret::read(&self.secret_file)?;
        let member = self.member()?;
        let nodes = node_records(&*member.directory).await?;
        self.absences.lock().observe(&member.unreached(&nodes));
        member.adopt_secret(&secret, &nodes).await
    }

    async fn issue_token(
        &self,
        secret: &ClusterSecret,
        name: &str,
        address: &str,
    ) -> Result<JoinToken, FormationError> {
        let member = self.member()?;
        let nodes = timeout(DIRECTORY_TIMEOUT, node_records(&*member.directory)).await;
        let nodes = nodes.map_err(|_| failed(NO_DIRECTORY))??;
        member.adopt_secret(secret, &nodes).await?;
        let former =
            (nodes.iter()).find(|node| node.is_member() && node.name.eq_ignore_ascii_case(name));
        if let Some(former) = former {
            self.absences.lock().observe(&member.unreached(&nodes));
            let absent_for = self.absences.lock().of(former.id);
            let checked = member.check_replaceable(former, absent_for, self.faults.get()).await;
            if let Err(FormationError::Refused(why)) = &checked {
                *self.refusal.lock() = Some((former.id, why.clone(), Instant::now()));
            }
            checked?;
        }
        let ca = member.credentials.status().issuer;
        let ca = ca.ok_or_else(|| failed("it is renewing its certificate"))?;
        let token = JoinToken::new(ca, self.cluster, vec![address.to_owned()]).map_err(failed)?;
        let expires = Timestamp::now().saturating_add(TOKEN_LIFETIME);
        let add = meta_command::add_join_token(token.secret_hash(), expires);
        member.directory.write(add).await??;
        // A CA rotation that began since the first check may have missed this token.
        member.adopt_secret(secret, &node_records(&*member.directory).await?).await?;
        // Last, because it cannot be undone.
        if let Some(former) = former {
            let audit = self.replaced.try_reserve().map_err(|_| failed("it is starting"))?;
            let removed = member.remove_former(former, &nodes).await;
            let error = removed.as_ref().err().map(ToString::to_string);
            audit.send(Replacement { former: former.clone(), error });
            removed?;
        }
        Ok(token)
    }

    async fn answer(
        &self,
        binding: ChannelBinding,
        request: Bytes,
    ) -> Result<Bytes, NodeRequestError> {
        let verified = VerifiedRequest::new(&self.secret_file, binding, &request)?;
        let cluster = self.cluster;
        let response = match &verified.request {
            Request::State => Response::State(MachineState::Member { cluster }),
            Request::Token { name, member_address } => {
                let token = self.issue_token(&verified.secret, name, member_address).await;
                let token = token.map_err(NodeRequestError::refused)?;
                Response::Token(token.encode().to_string())
            }
        };
        verified.respond(&response)
    }
}

impl FormationHandler for FormationService {
    fn handle_formation(
        &self,
        binding: ChannelBinding,
        request: Bytes,
    ) -> BoxFuture<'_, Result<Bytes, NodeRequestError>> {
        Box::pin(self.answer(binding, request))
    }
}

impl RunningMember {
    async fn cluster_state(&self) -> Result<ClusterState, StoreError> {
        fetch_cluster_state(&*self.directory, &self.node, &self.network).await
    }

    /// Succeeds if the cluster is or has ever been replicated.
    async fn finish_forming(&self) -> Result<(), FormationError> {
        let Some(founders) = FORMING.get(&*self.directory).await? else {
            return Ok(());
        };
        let state = self.cluster_state().await?;
        let input = state.to_planner_view(|_| Duration::ZERO);
        let missing = unreplicated_groups(&input, founders);
        // Until the first node has registered, no group is reported.
        if missing > 0 || input.groups.is_empty() {
            let running = state.reports.len();
            return Err(FormationError::Refused(format!(
                "groups that still lack replicas: {missing}; running nodes: {running}; founders: {founders}"
            )));
        }
        Ok(FORMING.put(&*self.directory, None).await?)
    }

    /// Adopts a new secret, and refuses a revoked one.
    async fn adopt_secret(
        &self,
        secret: &ClusterSecret,
        nodes: &[NodeRecord],
    ) -> Result<(), FormationError> {
        let trust = cluster_trust(&*self.directory).await?;
        let trust = trust.ok_or_else(|| failed("it is creating the cluster's CA"))?;
        let newest_ca = trust.successor.unwrap_or(trust.signer);
        let removals = removals(nodes);
        SECRET_HISTORY
            .update(&*self.directory, |history| {
                let mut history = history.unwrap_or_default();
                match history.adopt(secret.fingerprint(), &newest_ca, &removals) {
                    true => Ok(Some(history)),
                    false => Err(FormationError::Refused(REVOKED.to_owned())),
                }
            })
            .await?;
        Ok(())
    }
}
