//! Delivery rate of a cluster with and without background work.

use std::io;
use std::time::Duration;

use mailrook_tests::cluster::{Cluster, FilledCluster};

use super::sample::median;
use super::search_index;

/// Deliveries per second in each round.
#[derive(Debug, Clone, Default)]
pub struct DeliveryRates {
    /// Without the background work.
    pub without: Vec<f64>,
    /// During the background work.
    pub during: Vec<f64>,
}

impl DeliveryRates {
    /// Measures the delivery rate in turn (A B A B): for `window` without background work, and then for as long as
    /// `work` runs. `prepare` comes before each `work`, and is not measured.
    pub fn measure(
        filled: &mut FilledCluster,
        rounds: usize,
        window: Duration,
        mut prepare: impl FnMut(&mut FilledCluster) -> io::Result<()>,
        mut work: impl FnMut(&mut Cluster) -> io::Result<()>,
    ) -> io::Result<Self> {
        let mut rates = Self::default();
        for _ in 0..rounds {
            search_index::await_cluster(&filled.cluster)?;
            rates.without.push(filled.deliver_for(window)?.per_second());
            prepare(filled)?;
            search_index::await_cluster(&filled.cluster)?;
            let during = filled.deliver_during(Duration::MAX, &mut work)?;
            rates.during.push(during.per_second());
        }
        Ok(rates)
    }

    /// Row of a table with the columns load, figure and target: medians, and their ratio.
    pub fn row(&self, work: &str) -> String {
        let (without, during) = (median(&self.without).0, median(&self.during).0);
        format!(
            "| deliveries during {work}: {during:.0}/s, beside {without:.0}/s without | {:.0} % | ≥ 80 % |",
            during / without * 100.0
        )
    }
}
