//! Privileged addresses in the configuration files of the nodes.
//!
//! Any node may handle an admin request, so each publishes its own in the directory.

use std::{
    collections::{BTreeSet, HashSet},
    time::Duration,
};

use futures::future::BoxFuture;
use mailrook_config::Config;
use mailrook_namespaces::BindingWindow;
use mailrook_policies::{self as policies, Policy};
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls, StoreError,
    meta::{NodeState, POLICY_BYTES_MAX, PolicyKey, PolicyKind, PolicySubject, meta_list},
};
use mailrook_types::{Address, AddressPattern, Domain, Feature, RewriteTarget};
use serde::{Deserialize, Serialize};

use crate::request_handler::{AdminError, RequestHandler};

/// Interval at which a node compares its addresses with the published ones. That takes a few reads
/// of the directory.
pub const NODE_ADDRESSES_TICK: Duration = Duration::from_secs(10);

/// Settings of one node that give privileges to addresses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeAddresses {
    /// Name of the node, in lower case as in the directory.
    pub node: String,
    /// `hostname`, which may determine the site's postmaster.
    pub hostname: Domain,
    /// `login.masters`.
    pub masters: Vec<Address>,
    /// `local.mail_to`.
    pub local_mail_to: Option<Address>,
    /// Addresses that `[[rewrite]]` rules name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rewritten: Vec<Address>,
}

impl Policy for NodeAddresses {
    const KIND: PolicyKind = PolicyKind::MASTER;
}

impl NodeAddresses {
    /// Returns the addresses in a node's configuration.
    pub fn of(config: &Config) -> NodeAddresses {
        let mut rewritten = BTreeSet::new();
        for rule in &config.rewrite {
            if let AddressPattern::Address(from) = &rule.from {
                rewritten.insert(from.clone());
            }
            if let RewriteTarget::Address(to) = &rule.to {
                rewritten.insert(to.clone());
            }
        }
        NodeAddresses {
            node: config.cluster.name.to_ascii_lowercase(),
            hostname: config.hostname.clone(),
            masters: config.login.masters.clone(),
            local_mail_to: config.local.mail_to.clone(),
            rewritten: Vec::from_iter(rewritten),
        }
    }

    /// Lists these addresses, and those that the other nodes have published.
    pub(crate) async fn with_published(
        &self,
        directory: &dyn AccountDirectory,
    ) -> Result<Vec<NodeAddresses>, StoreError> {
        let published = policies::list::<NodeAddresses>(directory, None).await?;
        let mut all = Vec::from_iter(published.into_iter().map(|record| record.value));
        all.retain(|other| other.node != self.node);
        all.push(self.clone());
        Ok(all)
    }

    /// Key of a node's record.
    pub fn key(node: &str) -> PolicyKey {
        PolicyKey {
            name: node.to_owned(),
            ..PolicyKey::of(NodeAddresses::KIND, PolicySubject::Site)
        }
    }
}

impl RequestHandler {
    /// Binds new masters, publishes this node's addresses, and deletes those of former nodes.
    ///
    /// # Errors
    /// Fails if the directory is unavailable.
    pub fn publish_site_addresses(&self) -> BoxFuture<'_, Result<(), AdminError>> {
        Box::pin(self.publish_site_addresses_unboxed())
    }

    async fn publish_site_addresses_unboxed(&self) -> Result<(), AdminError> {
        let holds = self.address_holds();
        holds.bind_masters().await?;
        BindingWindow::open(&*self.directory, &*self.mailstore).await?;
        if !self.mailstore.has_known_feature(Feature::NodeAddresses).await? {
            return Ok(());
        }
        let (directory, mut own) = (&*self.directory, self.host.site_addresses());
        // An oversized record would leave the masters unpublished.
        let mut bytes = 0;
        own.rewritten.retain(|address| {
            bytes += address.to_string().len();
            bytes <= POLICY_BYTES_MAX / 2
        });
        // Read first, so that the node of every record is in the list unless it has left.
        let published = policies::list::<NodeAddresses>(directory, None).await?;
        let mut nodes = directory.list(meta_list::nodes()).all().await?;
        nodes.retain(|node| !matches!(node.state, NodeState::Removed { .. }));
        let mut members: HashSet<String> = nodes.into_iter().map(|node| node.name).collect();
        // A standalone server is not registered, but the directory needs its hostname.
        if members.is_empty() {
            members.insert(own.node.clone());
        }
        let have_all_published = published.len() == members.len();
        let mut changes = Vec::new();
        if members.contains(&own.node) && published.iter().all(|record| record.value != own) {
            changes.push(policies::put(NodeAddresses::key(&own.node), &own));
        }
        for record in published {
            if !members.contains(&record.key.name) {
                changes.push(policies::delete(record.key));
            }
        }
        if !changes.is_empty() {
            policies::change(directory, changes).await??;
        } else if have_all_published {
            holds.unbind_unlisted_masters().await?;
        }
        Ok(())
    }

    /// Lists this node's addresses, and those that the other nodes have published.
    pub(crate) async fn addresses_of_nodes(&self) -> Result<Vec<NodeAddresses>, StoreError> {
        let own = self.host.site_addresses();
        own.with_published(&*self.directory).await
    }
}
