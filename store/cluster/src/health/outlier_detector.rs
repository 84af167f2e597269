//! Decides whether a node is degraded, by comparing its latencies with those of its peers.
//!
//! A node is an *outlier* while an operation is both slow in absolute terms and several times
//! slower than on most peers. It is *degraded* once that has lasted, and until it has been normal
//! for a probation period, which doubles with each relapse.

use serde::{Deserialize, Serialize};

use super::{Degradation, Latencies, SlowOperation, progress_timer::RECENT_SAMPLES};

/// Disk latency below which no node is an outlier. A typical busy disk takes 3 ms.
const SLOW_DISK_MS: u32 = 1000;

/// Lowest latency of an outlier, for each operation. Causes come before their possible symptoms.
const THRESHOLDS_MS: [(SlowOperation, u32); 6] = [
    (SlowOperation::Fsync, SLOW_DISK_MS),
    (SlowOperation::Read, SLOW_DISK_MS),
    (SlowOperation::Apply, SLOW_DISK_MS),
    // Four times the documented limit between sites.
    (SlowOperation::RoundTrip, 400),
    // Twice the longest reconnect backoff.
    (SlowOperation::Connect, 2000),
    // Longer than it takes to detect a dead follower.
    (SlowOperation::ReadBarrier, 2000),
];

/// Factor by which an outlier is slower than its peers.
const OUTLIER_FACTOR: u32 = 4;

/// Consecutive samples after which an outlier is degraded: 2.5 s. One slow operation is forgotten
/// sooner, and the peers have time to report that they are slow too.
const ONSET_SAMPLES: u32 = RECENT_SAMPLES as u32 + 4;

/// Length of the first probation: 10 s.
const PROBATION_SAMPLES_MIN: u32 = 40;

/// Length of the longest probation: 80 s.
const PROBATION_SAMPLES_MAX: u32 = 8 * PROBATION_SAMPLES_MIN;

/// Samples after a probation during which a new degradation is a relapse: 10 minutes.
const RELAPSE_SAMPLES: u32 = 2400;

/// Measurements of one node, as sent to its peers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HealthSample {
    pub(crate) latencies: Latencies,
    /// Round-trip time to the nearer half of the peers, with which the node forms a majority.
    pub(crate) round_trip_ms: Option<u32>,
    /// Longest time for which a running peer has been unable to connect to the node.
    pub(crate) connect_ms: u32,
    /// True if all the node's replicas can acknowledge entries.
    pub(crate) accepts_entries: bool,
    pub(crate) degraded: Option<SlowOperation>,
}

impl HealthSample {
    fn latency_ms(&self, operation: SlowOperation) -> Option<u32> {
        match operation {
            SlowOperation::Fsync => Some(self.latencies.fsync_ms),
            SlowOperation::Read => Some(self.latencies.read_ms),
            SlowOperation::Apply => Some(self.latencies.apply_ms),
            SlowOperation::RoundTrip => self.round_trip_ms,
            SlowOperation::ReadBarrier => Some(self.latencies.read_barrier_ms),
            SlowOperation::Connect => Some(self.connect_ms),
        }
    }

    /// Returns the latency with which other nodes compare their own.
    fn baseline_ms(&self, operation: SlowOperation) -> Option<u32> {
        match operation {
            // Reads follow leadership, so a node that has lost it only appears to be fast.
            SlowOperation::Read if self.degraded == Some(operation) => {
                Some(self.latencies.read_ms.max(SLOW_DISK_MS))
            }
            // A barrier waits for followers, so any fault of theirs explains it.
            SlowOperation::ReadBarrier if !self.accepts_entries => Some(u32::MAX),
            SlowOperation::ReadBarrier => (THRESHOLDS_MS.iter())
                .filter_map(|(operation, _)| self.latency_ms(*operation))
                .max(),
            _ => self.latency_ms(operation),
        }
    }
}

/// State machine that turns a node's samples into a verdict.
#[derive(Debug, Default)]
pub(crate) struct OutlierDetector {
    degraded: Option<Degradation>,
    /// Consecutive samples in which the node was an outlier.
    outlier_samples: u32,
    /// Samples since the node was last both degraded and an outlier.
    normal_samples: u32,
    probation_samples: u32,
}

impl OutlierDetector {
    /// Takes the node's next sample, and the latest sample of each connected peer.
    pub(crate) fn observe(&mut self, own: &HealthSample, peers: &[HealthSample]) {
        let outlier = self.find_outlier(own, peers);
        self.outlier_samples = outlier.map_or(0, |_| self.outlier_samples.saturating_add(1));
        self.normal_samples = self.normal_samples.saturating_add(1);
        match (self.degraded, outlier) {
            (None, Some(_)) if self.outlier_samples >= ONSET_SAMPLES => {
                let is_relapse = self.normal_samples < self.probation_samples + RELAPSE_SAMPLES;
                let doubled = if is_relapse { 2 * self.probation_samples } else { 0 };
                self.probation_samples =
                    doubled.clamp(PROBATION_SAMPLES_MIN, PROBATION_SAMPLES_MAX);
                (self.degraded, self.normal_samples) = (outlier, 0);
            }
            (Some(_), Some(_)) => (self.degraded, self.normal_samples) = (outlier, 0),
            (Some(_), None) if self.normal_samples >= self.probation(peers) => self.degraded = None,
            _ => {}
        }
    }

    /// The verdict.
    pub(crate) fn degraded(&self) -> Option<Degradation> {
        self.degraded
    }

    /// True if the node is degraded, or will be if its latencies stay as they are.
    pub(crate) fn is_suspect(&self) -> bool {
        self.degraded.is_some() || self.outlier_samples > 0
    }

    fn find_outlier(&self, own: &HealthSample, peers: &[HealthSample]) -> Option<Degradation> {
        THRESHOLDS_MS.into_iter().find_map(|(cause, threshold_ms)| {
            // A latency that hovers around the threshold must not end the probation.
            let is_known = self.degraded.is_some_and(|known| known.cause == cause);
            let threshold_ms = if is_known { threshold_ms / 2 } else { threshold_ms };
            let latency_ms = own.latency_ms(cause).filter(|ms| *ms >= threshold_ms)?;
            let baselines = peers.iter().filter_map(|peer| peer.baseline_ms(cause));
            let mut baselines: Vec<u32> = baselines.collect();
            baselines.sort_unstable();
            let median = baselines.len() / 2;
            let rank = match cause {
                // Two slow followers delay a group of three, however many other peers are fast.
                SlowOperation::ReadBarrier => median.max(baselines.len().saturating_sub(2)),
                _ => median,
            };
            let peers_ms = *baselines.get(rank)?;
            (latency_ms / OUTLIER_FACTOR >= peers_ms).then_some(Degradation {
                cause,
                latency_ms,
                peers_ms,
            })
        })
    }

    /// Returns the length of the probation, which is cut short unless most peers are healthy.
    fn probation(&self, peers: &[HealthSample]) -> u32 {
        let healthy = peers.iter().filter(|peer| peer.degraded.is_none()).count();
        match healthy > peers.len() / 2 {
            true => self.probation_samples,
            false => PROBATION_SAMPLES_MIN,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*, sample::select};

    use super::*;

    fn sample(operation: SlowOperation, ms: u32) -> HealthSample {
        let of = |wanted| if operation == wanted { ms } else { 1 };
        HealthSample {
            latencies: Latencies {
                fsync_ms: of(SlowOperation::Fsync),
                apply_ms: of(SlowOperation::Apply),
                read_ms: of(SlowOperation::Read),
                read_barrier_ms: of(SlowOperation::ReadBarrier),
            },
            round_trip_ms: Some(of(SlowOperation::RoundTrip)),
            connect_ms: of(SlowOperation::Connect),
            accepts_entries: true,
            degraded: None,
        }
    }

    fn lasting_verdict(own: HealthSample, peers: &[HealthSample]) -> Option<SlowOperation> {
        let mut detector = OutlierDetector::default();
        (0..ONSET_SAMPLES).for_each(|_| detector.observe(&own, peers));
        detector.degraded().map(|degraded| degraded.cause)
    }

    proptest! {
        #[test]
        fn shared_slowness_degrades_no_node(
            (operation, _) in select(&THRESHOLDS_MS[..]),
            base_ms in 1..100_000_u32,
            factors in vec(1..OUTLIER_FACTOR, 1..9),
        ) {
            let nodes: Vec<_> = factors.iter().map(|factor| sample(operation, base_ms * factor)).collect();
            prop_assert_eq!(lasting_verdict(nodes[0], &nodes[1..]), None);
        }

        #[test]
        fn exactly_the_slow_minority_is_degraded(
            faults in vec((select(&THRESHOLDS_MS[..]), 0..60_000_u32), 1..4),
            site_distances_ms in vec(0..=100_u32, 4..6),
        ) {
            let slow = faults.iter().map(|((cause, min), extra)| (sample(*cause, min + extra), Some(*cause)));
            let healthy = site_distances_ms.iter().map(|ms| (sample(SlowOperation::RoundTrip, *ms), None));
            let (nodes, expected): (Vec<_>, Vec<_>) = slow.chain(healthy).unzip();
            for (index, expected) in expected.into_iter().enumerate() {
                // Two comparably slow peers explain a read barrier: they may be the followers.
                let fault_ms = |at: usize| faults[at].0.1 + faults[at].1;
                let explains = |at: &usize| *at != index && fault_ms(*at) > fault_ms(index) / OUTLIER_FACTOR;
                let is_explained = expected == Some(SlowOperation::ReadBarrier)
                    && (0..faults.len()).filter(explains).count() >= 2;
                let expected = expected.filter(|_| !is_explained);
                let mut peers = nodes.clone();
                prop_assert_eq!(lasting_verdict(peers.remove(index), &peers), expected);
            }
        }

        #[test]
        fn intermittent_fault_causes_ever_longer_probations(
            (operation, threshold_ms) in select(&THRESHOLDS_MS[..]),
            phases in vec((1..2 * ONSET_SAMPLES, 1..200_u32), 1..10),
        ) {
            let (slow, fast) = (sample(operation, threshold_ms), sample(operation, 1));
            let mut detector = OutlierDetector::default();
            let mut probation = PROBATION_SAMPLES_MIN;
            for (slow_samples, fast_samples) in phases {
                let is_degraded = detector.degraded().is_some() || slow_samples >= ONSET_SAMPLES;
                (0..slow_samples).for_each(|_| detector.observe(&slow, &[fast; 2]));
                prop_assert_eq!(detector.degraded().is_some(), is_degraded);
                (0..fast_samples).for_each(|_| detector.observe(&fast, &[fast; 2]));
                prop_assert_eq!(detector.is_suspect(), is_degraded && fast_samples < probation);
                if is_degraded && !detector.is_suspect() {
                    probation *= 2;
                }
            }
            (0..PROBATION_SAMPLES_MAX).for_each(|_| detector.observe(&fast, &[fast; 2]));
            prop_assert_eq!(detector.degraded(), None);
        }
    }

    #[test]
    fn leader_is_not_blamed_for_its_followers() {
        let leader = sample(SlowOperation::ReadBarrier, 5000);
        for follower in [sample(SlowOperation::Fsync, 5000), HealthSample::default()] {
            for healthy in 0..=6 {
                let mut peers = vec![sample(SlowOperation::Fsync, 1); healthy];
                peers.extend([follower; 2]);
                assert_eq!(lasting_verdict(leader, &peers), None);
            }
        }
    }

    #[test]
    fn read_load_that_moves_with_leadership_does_not_move_it_again() {
        let read = SlowOperation::Read;
        let mut peers = [sample(read, 0); 2];
        peers[0].degraded = Some(read);
        assert_eq!(lasting_verdict(sample(read, 2000), &peers), None);
        assert_eq!(lasting_verdict(sample(read, 5000), &peers), Some(read));
    }
}
