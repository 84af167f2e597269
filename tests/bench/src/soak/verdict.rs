//! Judges the samples of a run.

use std::fmt::Write as _;
use std::io;
use std::ops::Range;

use super::ensure;
use super::options::Options;
use super::recorder::{CPU, DISK, FILES, JOB_CPU, MEMORY, Record, Series, TOTAL};
use crate::sample::median;

/// The node that is never restarted.
const SURVIVOR: &str = "node1";
/// Tolerated growth from the third quarter to the last: this factor, and each metric's slack.
const GROWTH_MAX: f64 = 1.05;
pub(super) const LEVEL_METRICS: [(&str, f64); 2] = [(MEMORY, 8.0), (FILES, 16.0)];
/// In a shorter run, the caches are still filling.
const LEVEL_SECONDS_MIN: f64 = 1_800.0;
const RATE_SHARE_MIN: f64 = 0.8;
const OPERATIONS_PER_ERROR_MIN: usize = 1_000;
/// Jobs with a smaller share of the CPU are folded into one row.
const JOB_SHARE_MIN: f64 = 0.005;

/// Checks that a metric is level in the second half of the users' `period`.
pub(super) fn level(
    record: &Record,
    metric: &str,
    slack: f64,
    period: &Range<f64>,
) -> io::Result<String> {
    let points = record.samples.get(metric).and_then(|series| series.get(SURVIVOR));
    let seconds = period.end - period.start;
    let [third, last] = [0.5, 0.75].map(|share: f64| {
        let start = period.start + share * seconds;
        let quarter = start..start + seconds / 4.0;
        let inside = points.into_iter().flatten().filter(|point| quarter.contains(&point.0));
        median(&inside.map(|point| point.1).collect::<Vec<_>>()).0
    });
    let text =
        format!("{metric} of {SURVIVOR}: {third:.0} in the third quarter, {last:.0} in the last");
    if seconds < LEVEL_SECONDS_MIN {
        return Ok(text + "; the run is too short to judge");
    }
    // Without samples a median is NaN, which fails.
    ensure(last <= third * GROWTH_MAX + slack, &text)?;
    Ok(text)
}

/// Checks that users completed each of these operations, promptly and at their rate.
pub(super) fn service(
    record: &Record,
    options: &Options,
    names: &[&str],
    seconds: f64,
) -> io::Result<String> {
    let mut count = 0;
    for &name in names {
        let Some(latencies) = record.latencies.get(name) else {
            return Err(io::Error::other(format!("{name} never succeeded")));
        };
        let longest = median(latencies).2 / 1e3;
        ensure(
            longest < options.stall.as_secs_f64(),
            format!("{name} stalled for {longest:.0} s"),
        )?;
        count += latencies.len();
    }
    let (rate, errors) = (count as f64 / seconds, record.unexpected_errors);
    let text = format!(
        "{rate:.1} of {} operations per second; {errors} errors while all nodes were up",
        options.rate
    );
    ensure(rate >= f64::from(options.rate) * RATE_SHARE_MIN, &text)?;
    ensure(errors * OPERATIONS_PER_ERROR_MIN <= count, &text)?;
    Ok(text)
}

/// Figures by which builds are compared, over the users' `period`.
pub(super) fn key_figures(record: &Record, period: &Range<f64>) -> String {
    let no_series = Series::new();
    let series = |metric: &str| record.samples.get(metric).unwrap_or(&no_series);
    let inside = |points: &[(f64, f64)]| -> Vec<f64> {
        points.iter().filter(|point| period.contains(&point.0)).map(|point| point.1).collect()
    };
    let mean = |values: &[f64]| values.iter().sum::<f64>() / values.len() as f64;
    let cpu: Vec<f64> = series(CPU).values().flat_map(|points| inside(points)).collect();
    let mut latencies: Vec<f64> = record.latencies.values().flatten().copied().collect();
    latencies.sort_by(f64::total_cmp);
    let p99 = latencies.get(latencies.len() * 99 / 100).copied().unwrap_or(f64::NAN);
    let erasures = record.events.iter().filter(|event| event.name == "erase");
    let erasures: Vec<f64> = erasures.map(|event| event.end - event.start).collect();
    let text = format!(
        "under load, a node's CPU is {:.3} cores in the median and {:.3} in the mean; \
         users' p99 is {p99:.1} ms; erasures took {erasures:.0?} s",
        median(&cpu).0,
        mean(&cpu)
    );
    text + &job_table(series(JOB_CPU), period)
}

/// Table of the background jobs' CPU time in `period`. Empty if the nodes report none.
fn job_table(series: &Series, period: &Range<f64>) -> String {
    let sum = |points: &[(f64, f64)]| -> f64 {
        points.iter().filter(|point| period.contains(&point.0)).map(|point| point.1).sum()
    };
    let total = series.get(TOTAL).map_or(0.0, |points| sum(points));
    if total <= 0.0 {
        return String::new();
    }
    let mut rows: Vec<(&str, f64)> = Vec::new();
    let (mut others, mut unexplained) = (0.0, total);
    for (job, points) in series.iter().filter(|(job, _)| job.as_str() != TOTAL) {
        let seconds = sum(points);
        unexplained -= seconds;
        if seconds < total * JOB_SHARE_MIN {
            others += seconds;
        } else {
            rows.push((job.as_str(), seconds));
        }
    }
    rows.sort_by(|a, b| b.1.total_cmp(&a.1));
    rows.extend([("others", others), ("not in a job", unexplained)]);
    let mut table = String::from("\n\n| job | CPU under load (s) | share |\n|---|---|---|\n");
    for (job, seconds) in rows {
        let _ = writeln!(table, "| {job} | {seconds:.1} | {:.1} % |", seconds / total * 100.0);
    }
    table
}

/// Table of latencies and resources over the whole run.
pub(super) fn summary(record: &Record) -> String {
    let mut table =
        String::from("\n| series | count | median | p99 | maximum |\n|---|---|---|---|---|\n");
    let mut row = |label: String, mut values: Vec<f64>| {
        values.sort_by(f64::total_cmp);
        let count = values.len();
        let [middle, p99, max] = [count / 2, count * 99 / 100, count - 1].map(|at| values[at]);
        let _ = writeln!(table, "| {label} | {count} | {middle:.2} | {p99:.2} | {max:.2} |");
    };
    for (name, latencies) in &record.latencies {
        row(format!("{name} (ms)"), latencies.clone());
    }
    for metric in [MEMORY, FILES, DISK, CPU] {
        for (node, points) in record.samples.get(metric).into_iter().flatten() {
            row(format!("{node}, {metric}"), points.iter().map(|point| point.1).collect());
        }
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn job_table_ranks_the_jobs_under_load_and_folds_small_ones() {
        let period = 10.0..20.0;
        let jobs =
            [(TOTAL, 100.0), ("clock", 0.4), ("purge", 0.3), ("backup", 0.6), ("scrub", 9.0)];
        let series = Series::from(jobs.map(|(job, seconds)| {
            (job.to_owned(), vec![(5.0, 50.0), (10.0, seconds), (15.0, seconds)])
        }));
        let table = job_table(&series, &period);
        let expected = [
            "| scrub | 18.0 | 9.0 % |",
            "| backup | 1.2 | 0.6 % |",
            "| others | 1.4 | 0.7 % |",
            "| not in a job | 179.4 | 89.7 % |",
        ];
        assert_eq!(table.lines().skip(4).collect::<Vec<_>>(), expected);
        assert_eq!(job_table(&Series::new(), &period), "");
    }

    #[test]
    fn leak_fails_the_verdict_but_warm_up_and_spikes_pass() {
        let period = 0.0..4_000.0;
        let passes = |memory: fn(f64) -> f64| {
            let points = (0..4_000_u32).map(f64::from).map(|at| (at, memory(at)));
            let mut record = Record::default();
            record.samples.entry(MEMORY).or_default().insert(SURVIVOR.to_owned(), points.collect());
            level(&record, MEMORY, 8.0, &period).is_ok()
        };
        assert!(passes(|at| at.min(2_000.0) / 4.0));
        assert!(passes(|at| if at > 3_900.0 { 900.0 } else { 400.0 }));
        assert!(!passes(|at| 300.0 + at / 25.0));
        assert!(level(&Record::default(), MEMORY, 8.0, &period).is_err());
    }

    #[test]
    fn stalls_errors_a_low_rate_and_a_missing_protocol_fail_the_verdict() {
        let options = Options::parse("soak", &[]).unwrap();
        let passes = |names: &[&str], longest_ms: f64, errors: usize, seconds: f64| {
            let mut latencies = vec![5.0; 1_000];
            latencies.push(longest_ms);
            let mut record = Record::default();
            record.latencies.insert("smtp", latencies);
            record.unexpected_errors += errors;
            service(&record, &options, names, seconds).is_ok()
        };
        assert!(passes(&["smtp"], 29_000.0, 1, 50.0));
        assert!(!passes(&["smtp"], 31_000.0, 1, 50.0));
        assert!(!passes(&["smtp"], 29_000.0, 2, 50.0));
        assert!(!passes(&["smtp"], 29_000.0, 1, 100.0));
        assert!(!passes(&["smtp", "pop3"], 29_000.0, 1, 50.0));
    }
}
