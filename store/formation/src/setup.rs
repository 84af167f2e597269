//! Initialises a data directory as the first node of a cluster, or as a further one.

use std::path::PathBuf;

use futures::future::join_all;
use mailrook_cluster::Node;
use mailrook_control::{NodeConfig, NodeCredentialFiles, join_cluster};
use mailrook_transport::{JoinToken, claimed_cluster};
use mailrook_types::NodeId;

use crate::{FormationError, commitment};

/// Settings with which a machine becomes a node.
#[derive(Clone, Debug)]
pub struct NodeSetup {
    /// Name, address and roles of the node.
    pub member: NodeConfig,
    /// Directory of the store.
    pub store_dir: PathBuf,
    /// Directory of the credentials.
    pub cluster_dir: PathBuf,
    /// Number of shards of a new cluster.
    pub shards: u32,
    /// Addresses of the nodes that found the cluster together.
    pub founders: Vec<String>,
    /// Further addresses at which members may be found.
    pub seeds: Vec<String>,
}

/// Identity of an initialised data directory.
#[derive(Clone, Copy, Debug)]
pub struct SetupOutcome {
    /// ID of the cluster.
    pub cluster: u128,
    /// ID of the node.
    pub node: NodeId,
    /// False if the data directory was initialised already.
    pub changed: bool,
}

impl NodeSetup {
    /// Returns the identity of the data directory; `None` if it is empty.
    ///
    /// # Errors
    /// Fails if the directory is unreadable or holds other files.
    pub fn existing(&self) -> Result<Option<SetupOutcome>, FormationError> {
        let identity = Node::read_identity(&self.store_dir)?;
        Ok(identity.map(|(cluster, node)| SetupOutcome { cluster, node, changed: false }))
    }

    /// Creates a cluster with this machine as its only node.
    ///
    /// # Errors
    /// Refuses if a seed or founder belongs to a cluster, and without `if_missing` also if this
    /// machine does. Also refuses during a founding.
    pub async fn init(&self, if_missing: bool) -> Result<SetupOutcome, FormationError> {
        match self.existing()? {
            Some(existing) if if_missing => return Ok(existing),
            Some(_) => {}
            None => self.check_no_cluster().await?,
        }
        if self.member.front.is_some() {
            let text = "`roles` does not include \"store\": the first node of a cluster must hold \
                        replicas. Run this command on such a node, then run `mailrook node join` here";
            return Err(FormationError::Refused(text.to_owned()));
        }
        self.found()
    }

    /// Joins the cluster that issued `token`.
    ///
    /// # Errors
    /// Refuses if this machine belongs to another cluster, and without `if_missing` also if it
    /// belongs to that one.
    pub async fn join(
        &self,
        token: &JoinToken,
        if_missing: bool,
    ) -> Result<SetupOutcome, FormationError> {
        if if_missing && let Some(existing) = self.existing()? {
            if existing.cluster == token.cluster() {
                return Ok(existing);
            }
            return Err(FormationError::Refused(format!(
                "this node is in cluster {:032x}, but the token is for cluster {:032x}: to join \
                 that one, use a new data directory",
                existing.cluster,
                token.cluster()
            )));
        }
        let (store, folder) = (&self.store_dir, &self.cluster_dir);
        let (node, joined) = join_cluster(token, &self.seeds, &self.member, store, folder).await?;
        Ok(SetupOutcome { cluster: joined.cluster, node, changed: true })
    }

    /// Creates the store, then the CA. After a crash in between, the node's start creates the CA.
    pub(crate) fn found(&self) -> Result<SetupOutcome, FormationError> {
        let (cluster, node) = Node::create_first_node(&self.store_dir, self.shards)?;
        NodeCredentialFiles::in_folder(&self.cluster_dir).create_with_new_ca(cluster, node)?;
        Ok(SetupOutcome { cluster, node, changed: true })
    }

    async fn check_no_cluster(&self) -> Result<(), FormationError> {
        let addresses = [&self.seeds[..], &self.founders[..]].concat();
        let probes = Vec::from_iter(addresses.iter().map(|address| claimed_cluster(address)));
        let claims = join_all(probes).await;
        for (address, claim) in addresses.iter().zip(claims) {
            if let Ok(cluster) = claim {
                return Err(FormationError::Refused(format!(
                    "{address} already belongs to cluster {cluster:032x}, and a second cluster \
                     would reject its users' mail. Run `mailrook node join` instead; if this \
                     machine has lost its data, first run `mailrook node replace {}` on a member",
                    self.member.name
                )));
            }
        }
        commitment::check_absent(&self.cluster_dir)
    }
}
