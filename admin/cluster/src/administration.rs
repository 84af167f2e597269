//! Administration of the cluster.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::{BoxFuture, FutureExt};
use mailrook_admin_api::{
    ClientDrainStatus, ClusterStatus, LocalClusterView, Secret, ShardVerification,
};
use mailrook_admin_host::AdminError;
use mailrook_admin_server::{ClusterHost, check_merged, fetch_auto_rebalance, find_node};
use mailrook_cluster::Node;
use mailrook_control::{
    ClusterState, NodeCredentialStore, PeerAdmission, announce_primary, begin_ca_rotation,
    cluster_trust, compare_replicas, describe_slot_moves, fetch_cluster_state,
    fetch_credential_statuses, fetch_leader_preference,
};
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls, StoreError,
    meta::{NodeRecord, SETTING_RESTORED_IN_PARTS, meta_command, meta_query},
};
use mailrook_transport::{ClusterCertificate, ClusterNetwork, JoinToken, LinkRoute};
use mailrook_types::{NodeId, Timestamp};
use murder_proxy_sessions::ClientDrain;

use crate::{
    ClusterPeers, NodeFaults, ScrubService,
    cluster_status::{names, status, verified_shard},
    faults::fetch_faults,
    refusals::check_replaceable,
};

/// Timeout for the cluster CA to appear; a newly started node creates it within a second.
const MADE_WITHIN: Duration = Duration::from_secs(10);

/// Interval between checks for the CA.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// Number of member addresses in a join token, so that at least one is likely to be reachable.
const TOKEN_MEMBERS: usize = 3;

/// Implementation of the cluster administration commands.
pub struct ClusterAdministration {
    /// Replicas on this node.
    pub node: Arc<Node>,
    /// Network to the other nodes.
    pub network: Arc<dyn ClusterNetwork>,
    /// The cluster's account directory.
    pub directory: Arc<dyn AccountDirectory>,
    /// The account directory, with a shorter timeout for status requests.
    pub looking: Arc<dyn AccountDirectory>,
    /// The account directory, read under this node's lease. Used for settings, because a status
    /// request reads two settings per node.
    pub settings: Arc<dyn AccountDirectory>,
    /// Credentials of this node.
    pub keeper: Arc<NodeCredentialStore>,
    /// State of the other nodes.
    pub neighbours: Arc<ClusterPeers>,
    /// Peer admission, which tracks the peers' clock offsets.
    pub introductions: Arc<PeerAdmission>,
    /// This node's scrub service, which tracks its damaged replicas.
    pub scrub: Arc<ScrubService>,
}

impl ClusterAdministration {
    async fn view(&self) -> Result<ClusterState, StoreError> {
        fetch_cluster_state(&*self.directory, &self.node, &self.network).await
    }

    /// Returns the name of a peer that can reach `node`, if the local node cannot.
    fn reached_by(&self, node: NodeId) -> Option<String> {
        match self.network.route(node) {
            LinkRoute::OutOfRange(by) => Some(self.neighbours.name(by.0)),
            LinkRoute::Direct | LinkRoute::Relayed(_) | LinkRoute::Unreached => None,
        }
    }

    async fn make_token(&self, lifetime: Duration) -> Result<(Secret, Timestamp), AdminError> {
        let begun = Instant::now();
        let ca = loop {
            match self.directory.read(meta_query::cluster_ca()).await? {
                Some(ca) => break ca,
                None if begun.elapsed() < MADE_WITHIN => {
                    tokio::time::sleep(LOOK_EVERY).await;
                }
                None => {
                    let text = "the cluster is still initialising: try again in a moment";
                    return Err(AdminError::Unavailable(text.into()));
                }
            }
        };
        let internal = |error: &dyn std::fmt::Display| AdminError::Internal(error.to_string());
        let certificate = ClusterCertificate::from_pem(&ca.signer.certificate)
            .map_err(|error| internal(&error))?;
        let view = self.view().await?;
        // During CA rotation, a joining node would not trust members whose certificate is not
        // signed by the token's CA.
        let all =
            fetch_credential_statuses(&view, self.node.node_id(), &self.keeper, &self.network)
                .await;
        let signed = |id| all.get(&id).and_then(|papers| papers.as_ref()?.issuer);
        let signer = Some(certificate.fingerprint());
        let reachable = |record: &&NodeRecord| {
            view.reports.contains_key(&record.id) && signed(record.id) == signer
        };
        let members = view.nodes.iter().filter(reachable);
        let addresses = members.map(|record| record.address.clone());
        let addresses: Vec<String> = addresses.take(TOKEN_MEMBERS).collect();
        let token = JoinToken::new(certificate.fingerprint(), self.node.cluster_id(), addresses)
            .map_err(|error| internal(&error))?;
        let expires = Timestamp::now().saturating_add(lifetime);
        let add = meta_command::add_join_token(token.secret_hash(), expires);
        self.directory.write(add).await??;
        Ok((Secret::new(token.encode().to_string()), expires))
    }

    async fn remove_lost(
        &self,
        name: &str,
        force: bool,
        keep_secret: bool,
    ) -> Result<(), AdminError> {
        if let Some(partner) = self.node.pair_state().and_then(|pair| pair.partner)
            && !self.node.is_primary()
            && self.neighbours.is_down(partner)
        {
            let partner = self.neighbours.name(partner.0);
            return Err(AdminError::Refused(format!(
                "this node can change nothing without {partner}: if that is lost, switch it off, \
                 and first run `mailrook recover --lost {partner}` here"
            )));
        }
        let view = self.view().await?;
        let members = view.nodes.iter().filter(|node| node.is_member());
        let record = find_node(members, |node| &node.name, name)?;
        let (mut remaining, reached_by) = (view.clone(), self.reached_by(record.id));
        let marker = meta_query::setting(SETTING_RESTORED_IN_PARTS.to_owned());
        let is_down = reached_by.is_none() && !view.reports.contains_key(&record.id);
        if !force {
            // It is refused, so it seems down even while it serves clients.
            if self.neighbours.is_absent(record.id) {
                return Err(AdminError::Refused(format!(
                    "{name} may have mail that is not merged yet: start it if you can. If both \
                     nodes have gone on alone, run `mailrook recover --keep NODE`. --force gives \
                     that mail up"
                )));
            }
            check_merged(&*self.directory, record).await?;
        }
        if is_down && self.directory.read(marker).await?.is_some() {
            // Another machine can bring these shards again.
            remaining.groups.retain(|group| {
                (group.record.as_ref()).is_none_or(|placed| placed.replicas != [record.id])
            });
            if remaining.groups.len() < view.groups.len() && !force {
                return Err(AdminError::Refused(format!(
                    "{name} has the only replica of its shards: start it if you can. Otherwise \
                     restore its part on another machine, add --force here, and join that machine. \
                     This loses what those shards have received since the restore"
                )));
            }
        }
        check_replaceable(&remaining, record, reached_by, force)?;
        if keep_secret {
            mailrook_formation::keep_secret_at_removal(&*self.directory, record.id, &view.nodes)
                .await?;
        }
        let remove = meta_command::remove_lost_node(record.id);
        self.directory.write(remove).await??;
        Ok(())
    }

    async fn begin_rotation(&self) -> Result<(), AdminError> {
        match begin_ca_rotation(&*self.directory, self.node.cluster_id()).await {
            Err(StoreError::Unacceptable(why)) => Err(AdminError::Refused(why)),
            other => Ok(other?),
        }
    }

    async fn look(&self) -> Result<ClusterStatus, StoreError> {
        let view = fetch_cluster_state(&*self.looking, &self.node, &self.network).await?;
        let trust = cluster_trust(&*self.looking).await?;
        let papers =
            fetch_credential_statuses(&view, self.node.node_id(), &self.keeper, &self.network)
                .await;
        let (preference, auto_rebalance) = futures::try_join!(
            fetch_leader_preference(&*self.settings, &view.nodes),
            fetch_auto_rebalance(&*self.settings),
        )?;
        let own = NodeFaults::local(&*self.network, &self.neighbours.members(), &self.scrub);
        let faults = fetch_faults(&view, &self.network, own).await;
        let mut status = status(&view, trust.as_ref(), &papers, preference, faults);
        status.auto_rebalance = auto_rebalance;
        status.former_copies = mailrook_recovery_state::former_replicas(&*self.settings).await?;
        let outdated = self.neighbours.outdated();
        for node in &mut status.nodes {
            node.reached_by = self.reached_by(NodeId(node.id));
            node.outdated = !node.reachable && outdated.contains(&NodeId(node.id));
            node.clock_ahead_ms = self.introductions.clock_offset_ms(NodeId(node.id));
        }
        self.add_client_drains(&mut status).await?;
        let slots = describe_slot_moves(&*self.looking, &view.shards_with_accounts).await?;
        status.healing.extend(slots);
        Ok(status)
    }

    /// Adds each node's client drain state to `status`.
    async fn add_client_drains(&self, status: &mut ClusterStatus) -> Result<(), StoreError> {
        let members = status.nodes.iter_mut().filter(|node| node.state != "removed");
        let fetched = members.map(async |node| {
            let drain = ClientDrain::fetch(&*self.settings, NodeId(node.id)).await?;
            node.client_drain = drain.map(|drain| ClientDrainStatus {
                sessions_until: drain.sessions_until.map(Timestamp::rfc3339),
            });
            Ok::<_, StoreError>(())
        });
        futures::future::try_join_all(fetched).await.map(drop)
    }

    async fn compare(&self) -> Result<Vec<ShardVerification>, StoreError> {
        let view = self.view().await?;
        let names = names(&view);
        let mut verified = Vec::new();
        for group in &view.groups {
            let compared =
                compare_replicas(&*self.directory, group.shard, &self.node, &self.network);
            let (verdict, copies) = compared.await?;
            verified.push(verified_shard(group.shard, verdict, copies, &names));
        }
        Ok(verified)
    }
}

impl ClusterHost for ClusterAdministration {
    fn status(&self) -> BoxFuture<'_, Result<ClusterStatus, LocalClusterView>> {
        async {
            self.look().await.map_err(|error| {
                let cause = match error {
                    StoreError::Unavailable(_) => "no leader of the meta group responds".to_owned(),
                    error => error.to_string(),
                };
                let text = format!("the cluster's account directory is unreachable: {cause}");
                self.neighbours.look(text, Some(&self.node.status()))
            })
        }
        .boxed()
    }

    fn verify(&self) -> BoxFuture<'_, Result<Vec<ShardVerification>, StoreError>> {
        self.compare().boxed()
    }

    fn token(&self, lifetime: Duration) -> BoxFuture<'_, Result<(Secret, Timestamp), AdminError>> {
        self.make_token(lifetime).boxed()
    }

    fn replace(
        &self,
        name: String,
        force: bool,
        keep_secret: bool,
    ) -> BoxFuture<'_, Result<(), AdminError>> {
        async move { self.remove_lost(&name, force, keep_secret).await }.boxed()
    }

    fn set_primary(&self, primary: Option<NodeId>) -> BoxFuture<'_, Result<(), StoreError>> {
        async move {
            let view = self.view().await?;
            announce_primary(&*self.directory, &self.node, &*self.network, &view, primary).await
        }
        .boxed()
    }

    fn rotate_ca(&self) -> BoxFuture<'_, Result<(), AdminError>> {
        self.begin_rotation().boxed()
    }
}
