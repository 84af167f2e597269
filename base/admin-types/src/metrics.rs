//! Metrics in Prometheus's text format, gathered on request.
//!
//! This module knows no specific metric and no HTTP. It has no global
//! state: each subsystem adds its values to the page passed to it.

use std::fmt::{Display, Write};

/// Page of metrics.
#[derive(Debug, Default)]
pub struct MetricsPage {
    text: String,
}

/// Types of metrics.
#[derive(Clone, Copy, Debug)]
pub enum MetricKind {
    /// A value that rises and falls.
    Gauge,
    /// A value that only grows.
    Counter,
}

/// Counters and size of a cache.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheStats {
    /// Lookups that the cache answered.
    pub hits: u64,
    /// Lookups that found no usable entry.
    pub misses: u64,
    /// Estimated size of the entries in bytes.
    pub bytes: u64,
}

/// Distribution of values over buckets.
#[derive(Clone, Debug)]
pub struct Histogram {
    /// Upper bounds of the buckets, ascending.
    bounds: Vec<f64>,
    /// Non-cumulative count per bucket; the last entry counts values above all bounds.
    counts: Vec<u64>,
    sum: f64,
}

impl Histogram {
    /// Creates an empty histogram.
    pub fn new(bounds: &[f64]) -> Histogram {
        Histogram { bounds: bounds.to_vec(), counts: vec![0; bounds.len() + 1], sum: 0.0 }
    }

    /// Creates a histogram from existing non-cumulative counts; the last count is for values above
    /// all bounds.
    pub fn counted(bounds: Vec<f64>, counts: Vec<u64>, sum: f64) -> Histogram {
        Histogram { bounds, counts, sum }
    }

    /// Records a value.
    pub fn add(&mut self, value: f64) {
        let at = self.bounds.partition_point(|bound| *bound < value);
        self.counts[at] += 1;
        self.sum += value;
    }
}

impl MetricsPage {
    /// Adds a histogram.
    pub fn histogram(&mut self, name: &str, help: &str, histogram: &Histogram) {
        // Writing to a String does not fail.
        let _ =
            write!(self.text, "# HELP mailrook_{name} {help}\n# TYPE mailrook_{name} histogram\n");
        let mut total = 0;
        for (at, count) in histogram.counts.iter().enumerate() {
            total += count;
            let bound = histogram.bounds.get(at).map(f64::to_string);
            let bound = bound.unwrap_or_else(|| "+Inf".to_owned());
            let _ = writeln!(self.text, "mailrook_{name}_bucket{{le=\"{bound}\"}} {total}");
        }
        let sum = histogram.sum;
        let _ = write!(self.text, "mailrook_{name}_sum {sum}\nmailrook_{name}_count {total}\n");
    }

    /// Adds a metric with a value for each set of labels: `[("service", "imap")]`.
    pub fn add<V: Display>(
        &mut self,
        kind: MetricKind,
        name: &str,
        help: &str,
        values: impl IntoIterator<Item = (Vec<(&'static str, String)>, V)>,
    ) {
        let kind = match kind {
            MetricKind::Gauge => "gauge",
            MetricKind::Counter => "counter",
        };
        // Writing to a String does not fail.
        let _ = write!(self.text, "# HELP mailrook_{name} {help}\n# TYPE mailrook_{name} {kind}\n");
        for (labels, value) in values {
            let label = |(name, value): &(&str, String)| format!("{name}=\"{}\"", escaped(value));
            let labels: Vec<_> = labels.iter().map(label).collect();
            let labels =
                if labels.is_empty() { String::new() } else { format!("{{{}}}", labels.join(",")) };
            let _ = writeln!(self.text, "mailrook_{name}{labels} {value}");
        }
    }

    /// Adds a metric with a single value.
    pub fn one(&mut self, kind: MetricKind, name: &str, help: &str, value: impl Display) {
        self.add(kind, name, help, [(Vec::new(), value)]);
    }

    /// Text of the page.
    pub fn into_text(self) -> String {
        self.text
    }
}

fn escaped(value: &str) -> String {
    value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_histogram_is_cumulative() {
        let mut histogram = Histogram::new(&[0.5, 1.0]);
        for value in [0.25, 0.5, 0.75, 4.0] {
            histogram.add(value);
        }
        let mut page = MetricsPage::default();
        page.histogram("x_seconds", "X.", &histogram);
        assert_eq!(
            page.into_text(),
            "# HELP mailrook_x_seconds X.\n# TYPE mailrook_x_seconds histogram\n\
             mailrook_x_seconds_bucket{le=\"0.5\"} 2\nmailrook_x_seconds_bucket{le=\"1\"} 3\n\
             mailrook_x_seconds_bucket{le=\"+Inf\"} 4\nmailrook_x_seconds_sum 5.5\nmailrook_x_seconds_count 4\n"
        );
    }

    #[test]
    fn prints_as_prometheus_reads() {
        let mut page = MetricsPage::default();
        page.one(MetricKind::Gauge, "up", "Whether it runs.", 1);
        page.add(MetricKind::Counter, "x_total", "X.", [(vec![("a", "b\"c".to_owned())], 5)]);
        assert_eq!(
            page.into_text(),
            "# HELP mailrook_up Whether it runs.\n# TYPE mailrook_up gauge\nmailrook_up 1\n\
             # HELP mailrook_x_total X.\n# TYPE mailrook_x_total counter\nmailrook_x_total{a=\"b\\\"c\"} 5\n"
        );
    }
}
