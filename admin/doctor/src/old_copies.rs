//! Advice for nodes that run from old copies of their data directories, such as VM snapshots.

use mailrook_admin_api::OldCopyStatus;

/// Returns the steps that put the old copies' machines back into service.
pub fn old_copy_advice(status: &OldCopyStatus) -> String {
    if status.needs_recovery && status.may_lack_shards {
        return "The newest node may lack some shards. Stop all nodes, keep their data directories, \
                and run `mailrook restore cluster` with empty ones. First read \
                docs/guides/operations/vm-snapshots.md."
            .to_owned();
    }
    let recovery = match status.newest.as_slice() {
        _ if !status.needs_recovery => format!(
            "Make sure that the remaining nodes ({}) are running and connected. Then",
            status.newest.join(", ")
        ),
        [newest] => format!(
            "{newest} has the newest data. Stop all nodes, run `mailrook cluster recover --all` on \
             {newest}, and start only that node. Then"
        ),
        [] => "Stop all nodes, and follow `mailrook cluster recover --help`. Then".to_owned(),
        several => format!(
            "The newest data is on one of {}. Stop all nodes, and follow `mailrook cluster recover \
             --help` on those. Then",
            several.join(", ")
        ),
    };
    let replace = |name: &String| format!("`mailrook node replace {name}`");
    format!(
        "{recovery} run {} there, and join each replaced machine again with an empty data \
         directory. First read docs/guides/operations/vm-snapshots.md.",
        Vec::from_iter(status.nodes.iter().map(replace)).join(" and ")
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::{problems, testing::status};

    fn findings(old: &[&str], newest: &[&str], needs_recovery: bool) -> String {
        let node = |name: &str| json!({"id": 1, "name": name, "address": "", "link": "down", "trouble": null});
        let mut status = status();
        status.cluster_unreached = serde_json::from_value(json!({
            "error": "timeout", "copies": [], "nodes": [node("n2"), node("n3")],
            "old_copies": {"nodes": old, "newest": newest, "needs_recovery": needs_recovery},
        }))
        .unwrap();
        format!("{:?}", problems(&status))
    }

    #[test]
    fn recovery_is_not_advised_on_a_node_that_may_lack_shards() {
        let advice = super::old_copy_advice(&super::OldCopyStatus {
            nodes: ["n1", "n2", "n3"].map(String::from).to_vec(),
            newest: vec!["n4".to_owned()],
            needs_recovery: true,
            may_lack_shards: true,
        });
        assert!(advice.contains("restore cluster") && !advice.contains("--all"));
    }

    #[test]
    fn old_copies_get_only_the_advice_that_works() {
        let all = findings(&["n1", "n2"], &["n3"], true);
        assert!(all.contains("cluster recover --all` on n3"), "{all}");
        assert!(!all.contains("network") && !all.contains("seeds"), "{all}");
        let one = findings(&["n1"], &["n2", "n3"], false);
        assert!(one.contains("node replace n1"), "{one}");
        assert!(!one.contains("recover") && !one.contains("seeds"), "{one}");
        let tie = findings(&["n1", "n4", "n5"], &["n2", "n3"], true);
        assert!(tie.contains("n2, n3") && !tie.contains("--all"), "{tie}");
    }
}
