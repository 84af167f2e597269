//! A deposed leader commits nothing that its successor lacks.
//!
//! Leaders are ordered by term, and within a term by node id, as the consensus engine can elect a second leader in the
//! same term. A successor's log begins with everything that its predecessor committed, and continues with its own
//! entries, from its first observation at the latest.

use std::collections::BTreeMap;

use mailrook_cluster::RaftRole;

use crate::simulation::failure::Failure;
use crate::simulation::run::Evidence;

pub fn check(evidence: &Evidence) -> Result<(), Failure> {
    // Per leader of a group: end of its log when first observed, and its last observed commit index.
    let mut leaders: BTreeMap<_, BTreeMap<_, (u64, u64)>> = BTreeMap::new();
    for look in &evidence.watch.looks {
        let status = &look.status;
        if status.role != RaftRole::Leader {
            continue;
        }
        let of_group = leaders.entry(status.shard).or_default();
        let seen = (status.last_index, status.committed_index);
        let known = of_group.entry((status.term, look.node)).or_insert(seen);
        known.1 = known.1.max(status.committed_index);
    }
    for (shard, of_group) in &leaders {
        for (at, (earlier, (_, committed))) in of_group.iter().enumerate() {
            let mut later = of_group.iter().skip(at + 1);
            if let Some((later, (begun_at, _))) = later.find(|(_, (at, _))| at <= committed) {
                return Err(Failure::Safety(format!(
                    "group {shard}: {} led in term {} and committed entry {committed}, and {} began in term {} with entry \
                     {begun_at} or before",
                    earlier.1, earlier.0, later.1, later.0
                )));
            }
        }
    }
    Ok(())
}
