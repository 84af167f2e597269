//! Problems of a primary or a standby that has no quorum without its partner.

use mailrook_admin_api::{Finding, FindingKind, LocalClusterView, Severity, Subsystem};

use super::findings_builder::FindingsBuilder;

/// Joins the findings derived from the status with those that the nodes have reported. In a split,
/// other findings about the nodes, replicas and backups are its consequences, and are dropped: they
/// advise replacing the other node, which would give up its mail, or commands that a split refuses.
pub(super) fn without_consequences_of_split(
    mut derived: Vec<Finding>,
    mut reported: Vec<Finding>,
) -> Vec<Finding> {
    if reported.iter().any(|finding| finding.kind == Some(FindingKind::PairSplit)) {
        derived.retain(|finding| {
            !matches!(finding.subsystem, Some(Subsystem::Replica | Subsystem::Backup))
        });
        reported.retain(|finding| finding.kind != Some(FindingKind::PrimaryAlone));
    }
    derived.append(&mut reported);
    derived
}

/// Advice for a starting primary that waits for `standby`.
pub fn awaited_standby_advice(standby: &str) -> String {
    format!(
        "Start {standby}, or repair the network. To go on alone, make sure that it is switched off, \
         and run `mailrook recover --lost {standby}` here."
    )
}

/// Reports that this node serves nothing because its partner is away. Returns true if so.
pub(super) fn judge_absent_partner(notes: &mut FindingsBuilder, view: &LocalClusterView) -> bool {
    let mut away = view.nodes.iter().filter(|node| node.link != "up");
    let Some(partner) = away.find(|node| Some(&node.name) == view.partner.as_ref()) else {
        return false;
    };
    let (name, link) = (&partner.name, partner.in_words());
    // A node that has returned has no directory until it has caught up.
    let has_directory =
        view.copies.iter().any(|replica| replica.shard == 0 && !replica.voters.is_empty());
    let is_standby =
        !has_directory || view.copies.iter().any(|replica| replica.voters.contains(name));
    match view.awaits_standby {
        true => notes.add(
            Severity::Broken,
            format!("This primary serves nothing until its standby confirms that it has not taken over: {link}."),
            awaited_standby_advice(name),
        ),
        false if !is_standby => return false,
        false => notes.add(
            Severity::Broken,
            format!("This standby serves nothing without its primary: {link}."),
            format!(
                "Start {name}, or repair the network. To take over, make sure that it is switched \
                 off, and run `mailrook recover --lost {name}` here."
            ),
        ),
    }
    true
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{problems, testing::status};

    #[test]
    fn split_hides_the_advice_to_replace_a_node() {
        let finding = |kind| Finding {
            kind,
            ..Finding::new(Severity::Broken, "node", &"n1", "Any wording.")
                .in_subsystem(Subsystem::Replica)
        };
        let (alone, split) = (Some(FindingKind::PrimaryAlone), Some(FindingKind::PairSplit));
        let mut status = status();
        let view = json!({
            "error": "no leader", "copies": [],
            "nodes": [{"id": 2, "name": "n2", "address": "n2:2300", "link": "refused"}],
        });
        status.cluster_unreached = serde_json::from_value(view).unwrap();
        status.reported_problems = vec![finding(alone), finding(None)];
        assert!(format!("{:?}", problems(&status)).contains("recover --lost n2"));
        status.reported_problems.push(finding(split));
        assert_eq!(problems(&status), [finding(None), finding(split)]);
    }

    #[test]
    fn absent_partner_is_one_problem_whose_command_needs_no_key() {
        for (awaits_standby, expected) in [(true, "This primary"), (false, "This standby")] {
            let mut status = status();
            let view = json!({
                "error": "no leader", "partner": "n2", "awaits_standby": awaits_standby,
                "copies": [{"shard": 0, "role": "learner", "term": 1, "last_index": 1, "voters": ["n2"]}],
                "nodes": [{"id": 2, "name": "n2", "address": "n2:2300", "link": "silent"}],
            });
            status.cluster_unreached = serde_json::from_value(view).unwrap();
            let found = problems(&status);
            assert!(found.len() == 1 && found[0].found.starts_with(expected), "{found:?}");
            assert!(found[0].advice.as_ref().unwrap().contains("`mailrook recover --lost n2`"));
        }
    }
}
