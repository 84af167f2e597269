//! After the end of all faults every node runs, every group has its replicas, and clients are served; and no node ever
//! refuses its own disk.

use crate::simulation::failure::Failure;
use crate::simulation::run::Evidence;

pub fn check(evidence: &Evidence) -> Result<(), Failure> {
    match evidence.incidents.first() {
        Some(incident) => Err(Failure::Safety(incident.clone())),
        None => evidence.recovered.clone(),
    }
}
