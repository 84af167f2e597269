//! The term of a node's vote in a group never decreases, over crashes and when its replica is dropped and made anew.

use std::collections::BTreeMap;

use crate::simulation::failure::Failure;
use crate::simulation::run::Evidence;

pub fn check(evidence: &Evidence) -> Result<(), Failure> {
    let mut terms = BTreeMap::new();
    for look in &evidence.watch.looks {
        let (shard, term) = (look.status.shard, look.status.term);
        let known = terms.entry((look.node, shard)).or_insert(term);
        if term < *known {
            return Err(Failure::Safety(format!(
                "at {} ms {} is at term {term} of group {shard}, and was at {known}",
                look.at_ms, look.node
            )));
        }
        *known = term;
    }
    Ok(())
}
