//! Growth of the used disk space in the last week, from hourly samples that survive restarts.

use std::{fs, path::PathBuf};

use mailrook_kv::{decode, encode};
use mailrook_types::ShardId;
use serde::{Deserialize, Serialize};

use crate::replace_file;

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;

#[derive(Serialize, Deserialize)]
pub(super) struct GrowthSample {
    pub(super) time_ms: i64,
    pub(super) bytes: u64,
    /// Replicas on the disk; `None` while one is arriving or leaving.
    pub(super) replicas: Option<Vec<ShardId>>,
}

pub(super) struct DiskGrowth {
    path: PathBuf,
    samples: Vec<GrowthSample>,
}

impl DiskGrowth {
    /// Reads the history. A missing or damaged file starts a new one.
    pub(super) fn open(path: PathBuf) -> DiskGrowth {
        let samples = fs::read(&path).ok().and_then(|bytes| decode(&bytes).ok());
        DiskGrowth { path, samples: samples.unwrap_or_default() }
    }

    /// Keeps the sample if the last one is an hour old.
    pub(super) fn record(&mut self, sample: GrowthSample) {
        let age = |earlier: &GrowthSample| sample.time_ms.saturating_sub(earlier.time_ms);
        self.samples.retain(|earlier| (-HOUR_MS..=7 * DAY_MS).contains(&age(earlier)));
        if self.samples.last().is_some_and(|last| age(last) < HOUR_MS) {
            return;
        }
        self.samples.push(sample);
        if self.samples.len() > 1
            && let Err(error) = replace_file(&self.path, &encode(&self.samples))
        {
            tracing::info!(%error, "cannot save the history of the used disk space");
        }
    }

    /// Returns `None` without growth, or with less than a day of history. Hours in which replicas
    /// moved, the node was down or the clock jumped do not count.
    pub(super) fn bytes_per_day(&self) -> Option<u64> {
        let (mut bytes, mut ms) = (0_i128, 0);
        for (a, b) in self.samples.iter().zip(self.samples.iter().skip(1)) {
            let elapsed_ms = b.time_ms.saturating_sub(a.time_ms);
            if a.replicas.is_some() && a.replicas == b.replicas && elapsed_ms < 2 * HOUR_MS {
                bytes += i128::from(b.bytes) - i128::from(a.bytes);
                ms += elapsed_ms;
            }
        }
        let rate = (ms >= DAY_MS).then(|| bytes * i128::from(DAY_MS) / i128::from(ms))?;
        u64::try_from(rate).ok().filter(|rate| *rate > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_needs_a_day_survives_restarts_and_omits_moves() {
        let dir = tempfile::tempdir().unwrap();
        let open = || DiskGrowth::open(dir.path().join("growth"));
        let mut growth = open();
        for hour in 0..=240_u32 {
            // A large replica arrives in hour 30, and growth doubles after three days.
            let shard = u32::from(hour >= 30);
            let bytes = u64::from(shard * 9_000 + hour + hour.saturating_sub(72));
            let replicas = Some(vec![ShardId(shard)]);
            growth.record(GrowthSample { time_ms: i64::from(hour) * HOUR_MS, bytes, replicas });
            match hour {
                ..24 => assert_eq!(growth.bytes_per_day(), None),
                24..=72 => assert_eq!(open().bytes_per_day(), Some(24), "{hour}"),
                _ => {}
            }
        }
        assert_eq!(growth.bytes_per_day(), Some(48));
    }
}
