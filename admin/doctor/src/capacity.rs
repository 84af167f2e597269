//! Warns of disks that are filling up. Mail is not at risk yet, so nothing waits for these findings.

use mailrook_admin_api::{ClusterStatus, ServerStatus, Severity};

use super::findings_builder::FindingsBuilder;

/// Usage from which a disk is a problem. A cluster then moves replicas off it.
const WARNING_PERCENT: u64 = 80;

/// Checks this node's disk.
pub(super) fn judge_own(notes: &mut FindingsBuilder, status: &ServerStatus) {
    let number = |name: &str| status.node["disk_usage"][name].as_u64();
    let usage = number("used_bytes").zip(number("total_bytes"));
    let percent = usage.and_then(|(used, total)| used.checked_div(total / 100));
    let Some(percent) = percent.filter(|percent| *percent >= WARNING_PERCENT) else {
        return;
    };
    let forecast = match number("days_left") {
        None => String::new(),
        Some(0..=1) => " At the last week's growth, it is full in about a day or less.".to_owned(),
        Some(days) => format!(" At the last week's growth, it is full in about {days} days."),
    };
    notes.add(
        Severity::Warning,
        format!("The disk is {percent} % full.{forecast}"),
        "Enlarge the disk, or delete mail or other data on it. A cluster moves replicas to nodes with room: see \
         docs/guides/operations/disks.md.",
    );
}

/// Names the disks that no move can relieve, with the space to add.
pub(super) fn judge_cluster(notes: &mut FindingsBuilder, cluster: &ClusterStatus) {
    let short = cluster.nodes.iter().filter_map(|node| {
        let gigabytes = node.disk?.missing_bytes.div_ceil(1_000_000_000);
        let zone =
            if node.zone.is_empty() { String::new() } else { format!(" in zone {}", node.zone) };
        (gigabytes > 0).then(|| format!("{gigabytes} GB to {}{zone}", node.name))
    });
    let short: Vec<String> = short.collect();
    if !short.is_empty() {
        notes.add(
            Severity::Warning,
            "No node has room for the replicas of a node that is too full or stays down.",
            format!(
                "Add disk space: {}. Or add a node to the same zone with `mailrook node token`.",
                short.join(", ")
            ),
        );
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::{problems, testing::status};

    #[test]
    fn warning_begins_at_80_percent_and_names_the_days_if_known() {
        let forecast =
            "The disk is 84 % full. At the last week's growth, it is full in about 12 days.";
        for (used, days, expected) in [
            (799, Some(3), None),
            (800, None, Some("The disk is 80 % full.")),
            (849, Some(12), Some(forecast)),
        ] {
            let mut status = status();
            let usage = json!({"total_bytes": 1000, "used_bytes": used, "days_left": days});
            status.node = json!({ "disk_usage": usage });
            assert_eq!(problems(&status).first().map(|it| it.found.as_str()), expected);
        }
    }
}
