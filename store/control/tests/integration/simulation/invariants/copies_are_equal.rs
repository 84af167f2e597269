//! In the end all replicas of a group are equal.

use crate::simulation::failure::Failure;
use crate::simulation::run::Evidence;

pub fn check(evidence: &Evidence) -> Result<(), Failure> {
    if evidence.recovered.is_err() {
        // Entries may still be under way.
        return Ok(());
    }
    for (shard, copies) in &evidence.copies {
        let mut contents = copies.iter();
        let Some((first, expected)) = contents.next() else {
            continue;
        };
        if let Some((node, content)) = contents.find(|(_, content)| content != expected) {
            return Err(Failure::Safety(format!(
                "group {shard}: {first} holds {expected:?}, and {node} {content:?}"
            )));
        }
    }
    Ok(())
}
