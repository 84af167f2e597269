//! After the end of all faults every node runs, every group has its replicas, and clients are served; and no node ever
//! refuses its own disk.

use crate::simulation::run::Evidence;

pub fn check(evidence: &Evidence) -> Result<(), String> {
    match evidence.incidents.first() {
        Some(incident) => Err(incident.clone()),
        None => evidence.recovered.clone(),
    }
}
