//! Addresses in the configuration files of the nodes.
//!
//! Any node may handle an admin request, so each publishes its own in the directory.

use std::{
    collections::{BTreeSet, HashSet},
    time::Duration,
};

use futures::future::BoxFuture;
use mailrook_auth::BoundSetting;
use mailrook_config::{Config, RewriteConfig};
use mailrook_shared_state::policies::{self as policies, Policy};
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls, StoreError,
    meta::{NodeState, POLICY_BYTES_MAX, PolicyKey, PolicyKind, PolicySubject, meta_list},
};
use mailrook_types::{Address, AddressPattern, Domain, RewriteTarget};
use serde::{Deserialize, Serialize};

use crate::request_handler::{AdminError, RequestHandler};

/// Interval at which a node compares its addresses with the published ones. That takes a few reads
/// of the directory.
pub const NODE_ADDRESSES_TICK: Duration = Duration::from_secs(10);

/// Settings of one node that name addresses.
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
    /// Addresses in all settings, each after its setting's name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub named: Vec<(String, Address)>,
    /// `[[rewrite]]`, which is not published.
    #[serde(skip)]
    pub rewrites: Vec<RewriteConfig>,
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
            named: config.named_addresses(),
            rewrites: config.rewrite.clone(),
        }
    }

    /// Lists all addresses in lower case, each after its setting's name.
    pub(crate) fn into_named(self) -> impl Iterator<Item = (String, Address)> {
        let mut all = self.named;
        // In a record of 0.4.0, or of a large configuration, `named` lacks these.
        let known = HashSet::<Address>::from_iter(all.iter().map(|(_, of)| of.clone()));
        let masters = self.masters.into_iter().map(|of| (BoundSetting::Masters.name(), of));
        let root = self.local_mail_to.map(|of| ("local.mail_to", of));
        let rewritten = self.rewritten.into_iter().map(|of| ("rewrite", of));
        let others = masters.chain(root).chain(rewritten).filter(|(_, of)| !known.contains(of));
        all.extend(others.map(|(name, of)| (name.to_owned(), of)));
        all.into_iter().map(|(name, address)| (name, address.to_lowercase()))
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
    /// Binds new entries, publishes this node's addresses, and deletes those of former nodes.
    ///
    /// # Errors
    /// Fails if the directory is unavailable.
    pub fn publish_site_addresses(&self) -> BoxFuture<'_, Result<(), AdminError>> {
        Box::pin(self.publish_site_addresses_unboxed())
    }

    async fn publish_site_addresses_unboxed(&self) -> Result<(), AdminError> {
        let holds = self.address_holds();
        holds.bind_entries().await?;
        let (directory, mut own) = (&*self.directory, self.host.site_addresses());
        own.rewrites.clear();
        // An oversized record would leave the masters unpublished.
        let mut bytes = 0;
        own.rewritten.retain(|address| {
            bytes += address.to_string().len();
            bytes <= POLICY_BYTES_MAX / 2
        });
        // The logins come first, because other nodes unbind those that are not published.
        own.named.sort_by_key(|of| (of.0 != BoundSetting::SmtpLogins.name(), of.clone()));
        own.named.dedup();
        let mut budget = EntryBudget::default();
        own.named.retain(|(name, address)| budget.charge(name, address));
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
            holds.unbind_unlisted_entries().await?;
        }
        Ok(())
    }

    /// Lists this node's addresses, and those that the other nodes have published.
    pub(crate) async fn addresses_of_nodes(&self) -> Result<Vec<NodeAddresses>, StoreError> {
        let own = self.host.site_addresses();
        own.with_published(&*self.directory).await
    }
}

/// Space that entries have taken of the third of a stored value that they may fill.
#[derive(Default)]
pub(crate) struct EntryBudget {
    bytes: usize,
}

impl EntryBudget {
    /// Charges an entry, and returns true if it still fits.
    pub(crate) fn charge(&mut self, name: &str, address: &Address) -> bool {
        // Punctuation of JSON.
        const OVERHEAD: usize = 8;
        self.bytes += name.len() + address.to_string().len() + OVERHEAD;
        self.bytes <= POLICY_BYTES_MAX / 3
    }
}
