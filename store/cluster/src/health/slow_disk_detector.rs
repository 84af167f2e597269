//! Detects a persistently slow disk by absolute thresholds, for the cases that a comparison with
//! peers misses: a single node, and storage that most nodes share. The verdict is only reported.

use super::SlowOperation;

/// Fsync latency of a slow disk: ten times that of a busy hard disk.
const SLOW_FSYNC_MS: u32 = 250;

/// Time for which a read of a slow disk makes no progress.
const SLOW_READ_MS: u32 = 1000;

/// Excess of slow over fast samples at which a disk is reported: 30 s.
const ONSET_SAMPLES: u32 = 120;

/// Samples for which one measurement stands at most: 5 s, the interval between idle probes.
const WEIGHT_MAX: u32 = 20;

/// Samples without a measurement after which the verdict expires: one minute.
const EXPIRY_SAMPLES: u32 = 240;

/// Number of times that a thread is assumed to wait for a CPU during one disk operation.
const WAKEUPS_PER_OPERATION: u32 = 4;

/// State machine that turns a node's disk latencies into a verdict.
#[derive(Debug, Default)]
pub(crate) struct SlowDiskDetector {
    fsync: LatencyTrend,
    read: LatencyTrend,
    last_scheduling_delay_ms: u32,
}

impl SlowDiskDetector {
    /// Takes the next sample. `fsync_ms` is `None` if no write has finished since the last one.
    /// `scheduling_delay_ms` is the time by which the sample is late, which measures CPU starvation.
    pub(crate) fn observe(
        &mut self,
        fsync_ms: Option<u32>,
        read_ms: u32,
        scheduling_delay_ms: u32,
    ) {
        // An operation that was delayed with the last sample may have finished just after it.
        let last_ms = std::mem::replace(&mut self.last_scheduling_delay_ms, scheduling_delay_ms);
        let starved_ms = WAKEUPS_PER_OPERATION.saturating_mul(scheduling_delay_ms.max(last_ms));
        self.fsync.observe(fsync_ms, SLOW_FSYNC_MS.saturating_add(starved_ms));
        self.read.observe(Some(read_ms), SLOW_READ_MS.saturating_add(starved_ms));
    }

    /// The slow operation, with its last high latency in milliseconds.
    pub(crate) fn verdict(&self) -> Option<(SlowOperation, u32)> {
        let fsync = self.fsync.reported_ms.map(|ms| (SlowOperation::Fsync, ms));
        fsync.or(self.read.reported_ms.map(|ms| (SlowOperation::Read, ms)))
    }

    /// True if further writes are needed to confirm or clear a suspicion.
    pub(crate) fn needs_probes(&self) -> bool {
        self.fsync.excess_samples > 0
    }
}

#[derive(Debug, Default)]
struct LatencyTrend {
    /// Slow samples minus fast ones, from zero to [`ONSET_SAMPLES`].
    excess_samples: u32,
    unmeasured_samples: u32,
    reported_ms: Option<u32>,
}

impl LatencyTrend {
    fn observe(&mut self, latency_ms: Option<u32>, threshold_ms: u32) {
        self.unmeasured_samples += 1;
        let Some(latency_ms) = latency_ms else {
            if self.unmeasured_samples >= EXPIRY_SAMPLES {
                *self = LatencyTrend::default();
            }
            return;
        };
        let weight = std::mem::take(&mut self.unmeasured_samples).min(WEIGHT_MAX);
        self.excess_samples = match latency_ms >= threshold_ms {
            true => (self.excess_samples + weight).min(ONSET_SAMPLES),
            false => self.excess_samples.saturating_sub(weight),
        };
        match self.excess_samples {
            0 => self.reported_ms = None,
            ONSET_SAMPLES => self.reported_ms = Some(latency_ms),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Feeds `seconds` of samples, with a write at every `period`th one.
    fn write(detector: &mut SlowDiskDetector, seconds: u32, period: u32, fsync_ms: u32) {
        for sample in 1..=4 * seconds {
            detector.observe(sample.is_multiple_of(period).then_some(fsync_ms), 0, 1);
        }
    }

    #[test]
    fn slow_disk_is_reported_and_cleared_at_any_write_rate() {
        for period in 1..=24 {
            let mut detector = SlowDiskDetector::default();
            write(&mut detector, 25, period, 400);
            assert!(detector.verdict().is_none() && detector.needs_probes());
            write(&mut detector, 20, period, 400);
            write(&mut detector, 10, period, 3);
            assert_eq!(detector.verdict(), Some((SlowOperation::Fsync, 400)));
            write(&mut detector, 35, period, 3);
            assert!(detector.verdict().is_none() && !detector.needs_probes());
        }
    }

    #[test]
    fn recurring_spikes_are_no_slow_disk() {
        let mut detector = SlowDiskDetector::default();
        for _ in 0..20 {
            write(&mut detector, 10, 4, 1000);
            write(&mut detector, 40, 160, 40_000);
            assert_eq!(detector.verdict(), None);
            write(&mut detector, 20, 1, 3);
        }
    }

    #[test]
    fn cpu_starvation_is_no_slow_disk() {
        let verdict = |fsync_ms, read_ms| {
            let mut detector = SlowDiskDetector::default();
            (0..ONSET_SAMPLES).for_each(|_| detector.observe(Some(fsync_ms), read_ms, 200));
            detector.verdict()
        };
        assert_eq!(verdict(600, 1200), None);
        assert_eq!(verdict(3000, 0), Some((SlowOperation::Fsync, 3000)));
        assert_eq!(verdict(3, 3000), Some((SlowOperation::Read, 3000)));
    }

    #[test]
    fn verdict_expires_without_writes() {
        let mut detector = SlowDiskDetector::default();
        write(&mut detector, 30, 1, 400);
        assert!(detector.verdict().is_some());
        (0..EXPIRY_SAMPLES).for_each(|_| detector.observe(None, 0, 0));
        assert_eq!(detector.verdict(), None);
    }
}
