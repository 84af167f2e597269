//! Directory of a cluster that is restored from a backup.

use std::ops::ControlFlow;

use mailrook_kv::{KeySpace, KvError, ReadView, ScanDirection, StateView, prefix_end};

use crate::{
    SETTING_UPGRADE_PROGRESS, ShardPlacement, key,
    tables::{Tables, delete, put},
};

/// Setting that exists if the cluster was restored in parts, so that a lost part can join again.
pub const SETTING_RESTORED_IN_PARTS: &str = "restored-in-parts";

/// Setting with the state of the site in its backup location, as JSON.
pub const SETTING_SITE_STATE: &str = "site-state";

/// Setting with the number of replicas before a disaster, as JSON, until they have returned.
pub const SETTING_FORMER_REPLICAS: &str = "former-replicas";

/// Setting with the histories that wait to be merged from the site's backup.
pub const SETTING_ABANDONED_HISTORIES: &str = "abandoned-histories";

/// Setting with the node of a pair that was taken over from, until its history is merged.
pub const SETTING_FORMER_PRIMARY: &str = "former-primary";

/// Setting with the nodes that have lost to reverted ones, until their histories are merged.
pub const SETTING_SUPERSEDED_NODES: &str = "superseded-nodes";

/// Setting with the cluster secrets that were seen. It refers to the node records and the CA.
pub const SETTING_CLUSTER_SECRETS: &str = "cluster-secrets";

/// Value of [`SETTING_SITE_STATE`] after a restore.
pub const SITE_STATE_RESTORED: &[u8] = br#"{"origin":"restored"}"#;

/// Keys and stored values of the records that describe a cluster's machines.
pub type MachineRecords = Vec<(Vec<u8>, Vec<u8>)>;

/// Removes the records that are specific to the backed-up cluster's machines: nodes, join tokens,
/// CAs, and the placement of Raft groups on nodes. The new cluster's first node registers itself
/// with its own CA, which the old nodes do not know, and assigns all groups to itself. Also records
/// that the site is restored, and how many replicas it had.
///
/// This is not a command and appears in no Raft log: it is applied once to a backup's state, before
/// a node serves it.
///
/// # Errors
/// The state cannot be read.
pub fn forget_machines(view: &mut StateView<'_>) -> Result<(), KvError> {
    let placed = Tables(&*view).recorded_placements()?;
    mark_restored(view, &placed)?;
    for record in placed {
        let unplaced = ShardPlacement::unplaced(record.shard);
        put(view, key::placement(record.shard), &unplaced);
    }
    for prefix in [key::all_nodes(), key::all_node_names(), key::all_join_tokens()] {
        for key in keys_below(&*view, &prefix)? {
            delete(view, key);
        }
    }
    for record in [key::CA, key::CA_SUCCESSOR] {
        delete(view, key::cluster(record));
    }
    // Otherwise a restore to just before the feature level rose would raise it again in minutes.
    delete(view, key::setting(SETTING_UPGRADE_PROGRESS));
    delete(view, key::setting(SETTING_RESTORED_IN_PARTS));
    Ok(())
}

/// Reads the records of a cluster's nodes, CAs and cluster secret, for [`adopt_machines`].
///
/// # Errors
/// The state cannot be read.
pub fn machine_records(view: &dyn ReadView) -> Result<MachineRecords, KvError> {
    let mut keys = keys_below(view, &key::all_nodes())?;
    keys.extend(keys_below(view, &key::all_node_names())?);
    keys.extend([key::CA, key::CA_SUCCESSOR].map(key::cluster));
    keys.push(key::setting(SETTING_CLUSTER_SECRETS));
    let mut records = Vec::new();
    for key in keys {
        if let Some(value) = view.get(KeySpace::Index, &key)? {
            records.push((key, value));
        }
    }
    Ok(records)
}

/// Gives a restored directory the machines of a running cluster, after [`forget_machines`].
pub fn adopt_machines(view: &mut StateView<'_>, records: MachineRecords) {
    delete(view, key::setting(SETTING_CLUSTER_SECRETS));
    for (key, value) in records {
        view.put(KeySpace::Index, key, value);
    }
}

/// Replaces what the backed-up site had outstanding with what follows from a restore.
fn mark_restored(view: &mut StateView<'_>, placed: &[ShardPlacement]) -> Result<(), KvError> {
    let tables = Tables(&*view);
    let had = placed.iter().map(|record| record.replicas.len()).max().unwrap_or(0);
    // A group has an extra replica while one is being moved.
    let had = had.min(tables.cluster_settings()?.copies.into());
    let awaited = tables.setting(SETTING_FORMER_REPLICAS)?;
    let awaited = awaited.and_then(|text| String::from_utf8(text).ok()?.parse::<usize>().ok());
    if had > awaited.unwrap_or(1) {
        put(view, key::setting(SETTING_FORMER_REPLICAS), &had.to_string().into_bytes());
    }
    put(view, key::setting(SETTING_SITE_STATE), &SITE_STATE_RESTORED.to_vec());
    delete(view, key::setting(SETTING_ABANDONED_HISTORIES));
    delete(view, key::setting(SETTING_FORMER_PRIMARY));
    delete(view, key::setting(SETTING_SUPERSEDED_NODES));
    Ok(())
}

/// Keys with a prefix. A cluster has at most a few thousand of these.
fn keys_below(view: &dyn ReadView, prefix: &[u8]) -> Result<Vec<Vec<u8>>, KvError> {
    let mut keys = Vec::new();
    view.scan(
        KeySpace::Index,
        prefix,
        &prefix_end(prefix),
        ScanDirection::Forward,
        &mut |key, _| {
            keys.push(key.to_vec());
            ControlFlow::Continue(())
        },
    )?;
    Ok(keys)
}
