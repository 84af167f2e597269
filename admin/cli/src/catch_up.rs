//! The part of `mailrook status` about replicas that are catching up.

use std::time::Duration;

use mailrook_admin_api::ReplicaCatchUp;
use mailrook_config::TimeSpan;
use mailrook_types::ShardId;

use super::output::{human_bytes, shard_name, table};

/// Formats the replicas that are catching up as a table; `None` if there are none.
pub fn catch_up_table(catch_ups: &[ReplicaCatchUp]) -> Option<String> {
    let row = |catch_up: &ReplicaCatchUp| {
        vec![
            catch_up.node.clone(),
            shard_name(ShardId(catch_up.shard)),
            format!("{} %", catch_up.percent),
            human_bytes(catch_up.received_bytes),
            (catch_up.remaining_seconds).map_or("unknown".to_owned(), estimate),
        ]
    };
    let rows: Vec<_> = catch_ups.iter().map(row).collect();
    let heads = ["CATCHING UP", "SHARD", "DONE", "RECEIVED", "TIME LEFT"];
    (!rows.is_empty()).then(|| table(&heads, &rows, ""))
}

/// Formats a remaining time, rounded up to seconds or, from one minute, to minutes.
fn estimate(seconds: u64) -> String {
    let seconds = match seconds {
        0..60 => seconds + 1,
        _ => seconds.div_ceil(60).saturating_mul(60),
    };
    format!("about {}", TimeSpan(Duration::from_secs(seconds)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_shows_progress_and_estimate() {
        assert_eq!(catch_up_table(&[]), None);
        let catch_up = ReplicaCatchUp {
            node: "node3".to_owned(),
            shard: 2,
            percent: 40,
            received_bytes: 1_500_000_000,
            remaining_seconds: Some(250),
            failures: 0,
            last_error: None,
        };
        let table = catch_up_table(&[catch_up]).unwrap();
        let row: Vec<&str> = table.lines().nth(1).unwrap().split_whitespace().collect();
        assert_eq!(row.join(" "), "node3 2 40 % 1.5 GB about 5m");
    }
}
