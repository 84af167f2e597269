//! Invariants that hold in spite of all faults, each in a file of its own.

mod copies_are_equal;
mod each_operation_once;
mod leaders_take_turns;
mod log_time_never_goes_back;
mod no_acknowledged_command_is_lost;
mod reads_are_linearizable;
mod the_cluster_recovers;
mod votes_never_go_back;

use crate::simulation::failure::Failure;
use crate::simulation::run::Evidence;

type Check = fn(&Evidence) -> Result<(), Failure>;

/// Causes come before consequences, as a lost command breaks others, too.
const ALL: [(&str, Check); 8] = [
    ("leaders_take_turns", leaders_take_turns::check),
    ("votes_never_go_back", votes_never_go_back::check),
    ("reads_are_linearizable", reads_are_linearizable::check),
    ("no_acknowledged_command_is_lost", no_acknowledged_command_is_lost::check),
    ("each_operation_once", each_operation_once::check),
    ("log_time_never_goes_back", log_time_never_goes_back::check),
    ("copies_are_equal", copies_are_equal::check),
    ("the_cluster_recovers", the_cluster_recovers::check),
];

/// Fails with the invariants that do not hold.
pub fn check(evidence: &Evidence) -> Result<(), Failure> {
    let broken: Vec<_> =
        (ALL.iter()).filter_map(|(name, check)| Some((*name, check(evidence).err()?))).collect();
    match broken.is_empty() {
        true => Ok(()),
        false => Err(Failure::Invariants(broken)),
    }
}
