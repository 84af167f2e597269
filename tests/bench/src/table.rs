//! The table of results: markdown for people, JSON for comparisons over time.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::thread;

use mailrook_tests::peer::versions;
use serde_json::{Value, json as object};

use super::sample::{Better, Metric, Sample, median};
use super::system::Kind;

/// Factor between two setups of the peer that the noise of one round does not explain.
const CLEAR_LEAD: f64 = 1.5;

/// True if `kind` is one of `peers`, and is clearly behind another of them in every metric.
pub fn is_outclassed(kind: Kind, peers: &[Kind], samples: &[(Kind, Sample)]) -> bool {
    let mut rows = Vec::new();
    collect("", kind, samples.to_vec(), &mut rows);
    rows.retain(|row| row.samples.contains_key(&kind));
    let is_beaten = |row: &Row| {
        let mut leads = peers.iter().filter_map(|peer| row.ratio_to(*peer, kind));
        leads.any(|lead| lead >= CLEAR_LEAD)
    };
    peers.contains(&kind) && !rows.is_empty() && rows.iter().all(is_beaten)
}

/// One metric with the samples of each server.
pub struct Row {
    /// Load that the metric belongs to.
    pub load: &'static str,
    /// Measured metric.
    pub metric: Metric,
    /// Variant of Mailrook that is measured.
    pub own: Kind,
    /// Samples of every round, by server.
    pub samples: BTreeMap<Kind, Vec<Sample>>,
}

/// Sorts the samples of a load into rows, in the order of their first appearance.
pub fn collect(load: &'static str, own: Kind, samples: Vec<(Kind, Sample)>, rows: &mut Vec<Row>) {
    for (kind, sample) in samples {
        let at = rows
            .iter()
            .position(|r| r.load == load && r.metric == sample.metric)
            .unwrap_or_else(|| {
                rows.push(Row { load, metric: sample.metric, own, samples: BTreeMap::new() });
                rows.len() - 1
            });
        rows[at].samples.entry(kind).or_default().push(sample);
    }
}

impl Row {
    fn values(&self, kind: Kind) -> (f64, f64, f64) {
        let values: Vec<f64> =
            self.samples.get(&kind).into_iter().flatten().map(|s| s.value).collect();
        median(&values)
    }

    fn cost(&self, kind: Kind, of: fn(&Sample) -> Option<f64>) -> f64 {
        let costs: Vec<f64> =
            self.samples.get(&kind).into_iter().flatten().filter_map(of).collect();
        median(&costs).0
    }

    fn peers(&self) -> impl Iterator<Item = Kind> {
        self.samples.keys().copied().filter(|kind| ![self.own, Kind::Baseline].contains(kind))
    }

    /// The better variant of the peer, which counts.
    pub fn best_peer(&self) -> Option<Kind> {
        let sign = if self.metric.better == Better::Higher { 1.0 } else { -1.0 };
        self.peers()
            .max_by(|a, b| (sign * self.values(*a).0).total_cmp(&(sign * self.values(*b).0)))
    }

    /// Mailrook's ratio to the better peer; above 1, Mailrook is better.
    pub fn ratio(&self) -> Option<f64> {
        self.ratio_of(self.own)
    }

    fn ratio_of(&self, kind: Kind) -> Option<f64> {
        self.ratio_to(kind, self.best_peer()?)
    }

    fn ratio_to(&self, kind: Kind, peer: Kind) -> Option<f64> {
        let peer = self.values(peer).0;
        let own = self.samples.contains_key(&kind).then(|| self.values(kind).0)?;
        Some(if self.metric.better == Better::Higher { own / peer } else { peer / own })
    }
}

/// Table in markdown, after a line about the machine.
pub fn markdown(rows: &[Row], rounds: usize) -> String {
    let mut out = format!(
        "{}. Medians of {rounds} rounds in turn, lowest and highest in parentheses; a figure without them was measured once.\n\n",
        machine()
    );
    out.push_str("| load | unit | peer | its figure | CPU ms each: server + client | Mailrook | CPU ms each: servers + client | ratio | wanted |\n");
    out.push_str("|---|---|---|---|---|---|---|---|---|\n");
    for row in rows {
        let best = row.best_peer();
        let mut kinds: Vec<Kind> = row.peers().collect();
        if kinds.is_empty() {
            kinds.push(row.own);
        }
        for kind in kinds {
            let counts = best == Some(kind) || best.is_none();
            let peer_cells = if best.is_none() {
                ["–".into(), "–".into(), "–".into()]
            } else {
                peer_cells(row, kind, counts)
            };
            let has_own = counts && row.samples.contains_key(&row.own);
            let own_figure = if has_own { spread(row, row.own) } else { String::new() };
            let own_cost = if has_own { costs(row, row.own) } else { String::new() };
            let ratio = match best.and_then(|_| row.ratio_to(row.own, kind)) {
                Some(ratio) if counts => format!("{ratio:.2} ×"),
                Some(ratio) => format!("({ratio:.2} ×)"),
                None => String::new(),
            };
            let wanted =
                row.metric.target.filter(|_| counts).map(|t| format!("{t} ×")).unwrap_or_default();
            let _ = writeln!(
                out,
                "| `{}`: {} | {} | {} | {} | {} | {own_figure} | {own_cost} | {ratio} | {wanted} |",
                row.load,
                row.metric.name,
                row.metric.unit,
                peer_cells[0],
                peer_cells[1],
                peer_cells[2]
            );
        }
        if row.samples.contains_key(&Kind::Baseline) {
            out += &baseline_line(row);
        }
    }
    out
}

/// Line with the baseline's figures in Mailrook's columns.
fn baseline_line(row: &Row) -> String {
    let kind = Kind::Baseline;
    format!(
        "| the same, baseline | {} | | | | {} | {} | {} | |\n",
        row.metric.unit,
        spread(row, kind),
        costs(row, kind),
        row.ratio_of(kind).map(|r| format!("{r:.2} ×")).unwrap_or_default()
    )
}

fn peer_cells(row: &Row, kind: Kind, counts: bool) -> [String; 3] {
    let bold = |text: String| if counts { format!("**{text}**") } else { text };
    [kind.name().to_owned(), bold(spread(row, kind)), costs(row, kind)]
}

fn spread(row: &Row, kind: Kind) -> String {
    let (middle, low, high) = row.values(kind);
    if row.samples.get(&kind).map(Vec::len) == Some(1) {
        return figure(middle);
    }
    format!("{} ({}–{})", figure(middle), figure(low), figure(high))
}

/// Formats a value with about three significant digits.
fn figure(value: f64) -> String {
    match value.abs() {
        v if v >= 100.0 || v == 0.0 => format!("{value:.0}"),
        v if v >= 10.0 => format!("{value:.1}"),
        v if v >= 0.1 => format!("{value:.2}"),
        _ => format!("{value:.4}"),
    }
}

/// Processor time of a server, and of the load generator while it drove that server.
fn costs(row: &Row, kind: Kind) -> String {
    let server = row.cost(kind, |s| s.server_cpu_ms_per_operation);
    let client = row.cost(kind, |s| s.load_cpu_ms_per_operation);
    let cell = |ms: f64| {
        if ms.is_nan() { "–".to_owned() } else { figure(ms) }
    };
    if client.is_nan() { cell(server) } else { format!("{} + {}", cell(server), cell(client)) }
}

/// The machine, and versions of the peer.
pub fn machine() -> String {
    format!("{}; {}", hardware(), versions())
}

/// Processor, cores, memory and kernel.
pub(super) fn hardware() -> String {
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    let field = |text: &str, name: &str| {
        let line = text.lines().find(|l| l.starts_with(name)).unwrap_or_default();
        line.split_once(':').map(|(_, v)| v.trim().to_owned()).unwrap_or_default()
    };
    let model = field(&read("/proc/cpuinfo"), "model name");
    let memory_kib: u64 = field(&read("/proc/meminfo"), "MemTotal")
        .split(' ')
        .next()
        .and_then(|n| n.parse().ok())
        .unwrap_or(0);
    let cores = thread::available_parallelism().map_or(0, usize::from);
    let kernel = read("/proc/sys/kernel/osrelease");
    let gib = memory_kib / 1024 / 1024;
    format!("{model}, {cores} cores, {gib} GiB, Linux {}", kernel.trim())
}

/// All results as JSON, including each round's values.
pub fn json(rows: &[Row], rounds: usize) -> Value {
    let rows: Vec<Value> = rows
        .iter()
        .map(|row| {
            let servers: BTreeMap<&str, Value> = row
                .samples
                .iter()
                .map(|(kind, samples)| {
                    (
                        kind.name(),
                        object!({ "median": row.values(*kind).0, "rounds": samples }),
                    )
                })
                .collect();
            object!({
                "load": row.load, "metric": row.metric, "servers": servers, "ratio": row.ratio(),
                "best_peer": row.best_peer().map(Kind::name), "baseline_ratio": row.ratio_of(Kind::Baseline),
            })
        })
        .collect();
    object!({ "version": 1, "machine": machine(), "rounds": rounds, "rows": rows })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_shows_the_cpu_time_of_each_server_and_of_its_client() {
        let samples = [(Kind::Mdbox, 1.0), (Kind::Mailrook, 3.0)].map(|(kind, ms)| {
            let mut sample = Sample::plain(Metric::cost("SELECT", "ms"), 9.0);
            sample.server_cpu_ms_per_operation = Some(ms);
            sample.load_cpu_ms_per_operation = Some(ms + 1.0);
            (kind, sample)
        });
        let mut rows = Vec::new();
        collect("listing", Kind::Mailrook, samples.into(), &mut rows);
        assert!(markdown(&rows, 1).contains("| 1.00 + 2.00 | 9.00 | 3.00 + 4.00 |"));
    }

    #[test]
    fn only_a_peer_that_clearly_loses_every_row_is_outclassed() {
        let peers = [Kind::Mdbox, Kind::Maildir, Kind::MdboxZstd];
        let mut samples = Vec::new();
        for (kind, rate, ms, expected) in [
            (Kind::Baseline, 99.0, 0.1, false),
            (Kind::Mdbox, 10.0, 1.0, false),
            (Kind::Maildir, 5.0, 1.2, false),
            (Kind::MdboxZstd, 5.0, 2.0, true),
            (Kind::Mailrook, 5.0, 2.0, false),
        ] {
            assert!(!is_outclassed(kind, &peers, &samples));
            samples.push((kind, Sample::plain(Metric::rate("FETCH", "MB/s"), rate)));
            samples.push((kind, Sample::plain(Metric::cost("SELECT", "ms"), ms)));
            assert_eq!(is_outclassed(kind, &peers, &samples), expected, "{kind:?}");
        }
    }

    #[test]
    fn baseline_is_compared_with_the_peer_but_is_not_itself_a_peer() {
        let metric = Metric { name: "SELECT", unit: "ms", better: Better::Lower, target: None };
        let samples = [(Kind::Mdbox, 6.0), (Kind::Baseline, 3.0), (Kind::Mailrook, 2.0)];
        let samples = samples.map(|(kind, ms)| (kind, Sample::plain(metric, ms)));
        let mut rows = Vec::new();
        collect("listing", Kind::Mailrook, samples.into(), &mut rows);
        assert_eq!(rows[0].ratio(), Some(3.0));
        assert!(baseline_line(&rows[0]).contains("| 2.00 × |"));
    }
}
