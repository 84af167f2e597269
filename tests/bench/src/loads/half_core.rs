//! Loads of three nodes in which each node has as much CPU as the peer: half a core, by cgroup.

use std::io;

use super::{delivery, mixed};
use crate::sample::Sample;
use crate::system::System;

const CORE_PERCENT: u32 = 50;

/// Implements [`super::Load::run`].
pub fn smtp_4k(system: &mut System, quick: bool, round: u64) -> io::Result<Vec<Sample>> {
    system.limit_cpu(CORE_PERCENT)?;
    delivery::smtp_4k_three(system, quick, round).map(without_targets)
}

/// Implements [`super::Load::run`].
pub fn reading(system: &mut System, quick: bool, round: u64) -> io::Result<Vec<Sample>> {
    system.limit_cpu(CORE_PERCENT)?;
    mixed::reading_three(system, quick, round).map(without_targets)
}

/// The targets of the original loads assume that the nodes share their cores.
fn without_targets(mut samples: Vec<Sample>) -> Vec<Sample> {
    for sample in &mut samples {
        sample.metric.target = None;
    }
    samples
}
