//! Cluster-wide settings, and the CA for the nodes' certificates.

use std::{fmt, time::Duration};

use mailrook_types::Feature;
use serde::{Deserialize, Serialize};

use crate::{HEAL_AFTER_MAX, HEAL_AFTER_MIN, MetaRefusal};

/// Setting with the name of the zone that is preferred for leaders.
pub const SETTING_PREFERRED_ZONE: &str = "preferred-zone";

/// Setting with the elapsed part of the delay before the feature level rises.
pub const SETTING_UPGRADE_PROGRESS: &str = "upgrade-progress";

/// Cluster-wide settings: replication factor, repair delay and feature level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterSettings {
    /// Replicas per group: 1, 3 or 5.
    pub copies: u8,
    /// Time for which a node may be unreachable before its replicas are replaced, in milliseconds.
    pub heal_after_ms: u64,
    /// Feature level that all nodes support. Formats of higher levels are not written.
    pub feature_level: u32,
}

impl Default for ClusterSettings {
    /// Returns the defaults. Three replicas survive the loss of any one node. A repair delay of ten
    /// minutes is longer than a restart, and short enough that a second failure is unlikely to
    /// occur first.
    fn default() -> ClusterSettings {
        ClusterSettings { copies: 3, heal_after_ms: 600_000, feature_level: 1 }
    }
}

impl ClusterSettings {
    /// True if the feature level has never been raised, as in a new directory.
    pub fn is_at_first_level(&self) -> bool {
        self.feature_level == ClusterSettings::default().feature_level
    }

    /// Checks the number of replicas per group.
    ///
    /// # Errors
    /// `copies` is not 1, 3 or 5. An even number tolerates no more failures than the odd number
    /// below it.
    pub fn check_copies(copies: u8) -> Result<(), MetaRefusal> {
        match copies {
            1 | 3 | 5 => Ok(()),
            _ => Err(MetaRefusal::Invalid("a group has 1, 3 or 5 copies".to_owned())),
        }
    }

    /// Checks the time before a node's replicas are replaced.
    ///
    /// # Errors
    /// The time is not between [`HEAL_AFTER_MIN`] and [`HEAL_AFTER_MAX`].
    pub fn check_heal_after(ms: u64) -> Result<(), MetaRefusal> {
        if (HEAL_AFTER_MIN..=HEAL_AFTER_MAX).contains(&Duration::from_millis(ms)) {
            return Ok(());
        }
        Err(MetaRefusal::Invalid(format!(
            "a node may be gone for {} s to {} days before its copies are made elsewhere",
            HEAL_AFTER_MIN.as_secs(),
            HEAL_AFTER_MAX.as_secs() / (24 * 3600),
        )))
    }

    /// Checks that the feature level allows nodes without a store.
    pub(crate) fn check_storeless_nodes(&self) -> Result<(), MetaRefusal> {
        if self.feature_level >= Feature::StorelessNodes.level() {
            return Ok(());
        }
        // The state machine replies with this text, so it must be the same in every version.
        Err(MetaRefusal::Invalid(format!(
            "nodes without the store role need feature level {}, and the cluster is at {}: once every node \
             runs a version that knows it, say `mailrook cluster upgrade`",
            Feature::StorelessNodes.level(),
            self.feature_level
        )))
    }
}

/// CAs of the cluster. During a rotation several are trusted: first all nodes trust the new one, then it signs, and
/// then the old one is removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterCaRecord {
    /// Version of the record, which starts at 1 and increases with each change.
    pub epoch: u64,
    /// Trusted certificates in PEM, including the signer's.
    pub trusted: Vec<String>,
    /// CA that signs the nodes' certificates.
    pub signer: CaKeyPair,
}

/// Public part of a [`ClusterCaRecord`], which all nodes may read: the CA certificates in PEM
/// format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterTrust {
    /// Epoch of the [`ClusterCaRecord`].
    pub epoch: u64,
    /// Trusted certificates.
    pub trusted: Vec<String>,
    /// Certificate of the CA that signs.
    pub signer: String,
    /// Certificate of the next signer, while a rotation waits for all nodes to trust it.
    pub successor: Option<String>,
}

impl ClusterTrust {
    /// True during a rotation.
    pub fn is_rotating(&self) -> bool {
        self.successor.is_some() || self.trusted.len() > 1
    }
}

/// Certificate of a CA with its private key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CaKeyPair {
    /// Certificate in PEM.
    pub certificate: String,
    /// Private key of the certificate.
    pub key: PrivateKeyPem,
}

/// Private key in PEM. Its `Debug` output shows only the length.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrivateKeyPem(String);

impl PrivateKeyPem {
    /// Wraps a key in PEM.
    pub fn new(pem: impl Into<String>) -> PrivateKeyPem {
        PrivateKeyPem(pem.into())
    }

    /// Returns the key in PEM.
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for PrivateKeyPem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PrivateKeyPem({} bytes)", self.0.len())
    }
}
