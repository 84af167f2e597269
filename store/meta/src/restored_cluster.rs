//! Directory of a cluster that is restored from a backup.

use std::ops::ControlFlow;

use mailrook_kv::{KeySpace, KvError, ReadView, ScanDirection, StateView, prefix_end};

use crate::{
    SETTING_UPGRADE_PROGRESS, ShardPlacement, key,
    tables::{Tables, delete, put},
};

/// Setting that exists if the cluster was restored in parts, so that a lost part can join again.
pub const SETTING_RESTORED_IN_PARTS: &str = "restored-in-parts";

/// Removes the records that are specific to the backed-up cluster's machines: nodes, join tokens,
/// CAs, and the placement of Raft groups on nodes. The new cluster's first node registers itself
/// with its own CA, which the old nodes do not know, and assigns all groups to itself.
///
/// This is not a command and appears in no Raft log: it is applied once to a backup's state, before
/// a node serves it.
///
/// # Errors
/// The state cannot be read.
pub fn forget_machines(view: &mut StateView<'_>) -> Result<(), KvError> {
    let placed = Tables(&*view).recorded_placements()?;
    for record in placed {
        let unplaced = ShardPlacement::unplaced(record.shard);
        put(view, key::placement(record.shard), &unplaced);
    }
    for prefix in [key::all_nodes(), key::all_node_names(), key::all_join_tokens()] {
        for key in keys_below(view, &prefix)? {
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

/// Keys with a prefix. A cluster has at most a few thousand of these.
fn keys_below(view: &StateView<'_>, prefix: &[u8]) -> Result<Vec<Vec<u8>>, KvError> {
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
