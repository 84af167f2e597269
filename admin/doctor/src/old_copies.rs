//! Advice for nodes that run from old copies of their data directories, such as VM snapshots.

use mailrook_admin_api::OldCopyStatus;

/// Returns the step that puts the old copies' machines back into service.
pub fn old_copy_advice(status: &OldCopyStatus) -> String {
    format!(
        "To readmit {}, keep all nodes running and run `mailrook recover --key backup.key`: see \
         docs/guides/operations/emergency.md.",
        status.nodes.join(", ")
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
    fn old_copies_get_only_the_advice_that_works() {
        for text in
            [findings(&["n1", "n2"], &["n3"], true), findings(&["n1"], &["n2", "n3"], false)]
        {
            assert!(text.contains("`mailrook recover --key backup.key`"), "{text}");
            assert!(!text.contains("network") && !text.contains("node replace"), "{text}");
        }
    }
}
