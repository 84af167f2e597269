//! CPU time of background jobs: the supervisor meters tasks, and the kernel dedicated threads.

use std::{fs, time::Duration};

use mailrook_admin_types::metrics::{MetricKind, MetricsPage};

pub(super) fn add_cpu_metrics(page: &mut MetricsPage) {
    let threads = fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
    let stats: Vec<_> = threads.flat_map(|it| fs::read_to_string(it.path().join("stat"))).collect();
    let tick = Duration::from_secs(1) / rustix::param::clock_ticks_per_second() as u32;
    let mut times = mailrook_supervisor::cpu_times();
    for (name, ticks) in stats.iter().map(String::as_str).filter_map(parse_thread_stat) {
        *times.entry(name).or_default() += tick.mul_f64(ticks);
    }
    page.add(
        MetricKind::Counter,
        "background_cpu_seconds_total",
        "CPU time of this node's background jobs.",
        times.iter().map(|(name, time)| (vec![("name", (*name).to_owned())], time.as_secs_f64())),
    );
}

/// Job and clock ticks of a background thread that lives as long as the store (proc_pid_stat(5)).
fn parse_thread_stat(stat: &str) -> Option<(&str, f64)> {
    let (thread, fields) = stat.split_once('(')?.1.rsplit_once(") ")?;
    let name = match thread {
        "rocksdb:low" | "rocksdb:bottom" => "rocksdb-compaction",
        "rocksdb:high" => "rocksdb-flush",
        _ => Some(thread).filter(|name| name.starts_with("store-"))?,
    };
    // Fields 14 and 15, utime and stime; `fields` begins with the third.
    Some((name, fields.split(' ').skip(11).take(2).flat_map(str::parse::<f64>).sum()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_background_threads_are_charged_their_user_and_system_time() {
        let stat = |name: &str| format!("7 ({name}) S 1 7 7 0 -1 64 9 0 2 0 30 4 500 600");
        assert_eq!(parse_thread_stat(&stat("rocksdb:low")), Some(("rocksdb-compaction", 34.0)));
        assert_eq!(parse_thread_stat(&stat("store-garbage")), Some(("store-garbage", 34.0)));
        assert_eq!(parse_thread_stat(&stat("store")), None);
    }
}
