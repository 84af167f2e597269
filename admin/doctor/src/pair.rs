//! Problems of a primary or a standby that has no quorum without its partner.

use mailrook_admin_api::{Finding, LocalClusterView, Severity};

use super::findings_builder::FindingsBuilder;

/// Words in the problem of a primary that does not wait for its standby.
pub const PRIMARY_ALONE: &str = "is alone: a failover may lose new mail";

/// Words in the problem of two nodes that were both recovered.
pub const PAIR_SPLIT: &str = "have both gone on alone";

/// Drops the consequences of a split, whose advice would give up the other node's mail.
pub(super) fn drop_consequences_of_split(findings: &mut Vec<Finding>) {
    if findings.iter().any(|finding| finding.found.contains(PAIR_SPLIT)) {
        let commands = ["node replace", "node token", "recover --lost"];
        let misleads = |advice: &str| commands.iter().any(|command| advice.contains(*command));
        findings.retain(|finding| !finding.advice.as_deref().is_some_and(misleads));
    }
}

/// Advice for a starting primary that waits for `standby`.
pub fn awaited_standby_advice(standby: &str) -> String {
    format!(
        "Start {standby}, or repair the network. Only if it is down and has not taken over, run \
         `mailrook recover --lost {standby}` here to go on alone."
    )
}

/// Reports that this node serves nothing because its partner is away. Returns true if so.
pub(super) fn judge_absent_partner(notes: &mut FindingsBuilder, view: &LocalClusterView) -> bool {
    let mut away = view.nodes.iter().filter(|node| node.link != "up");
    let Some(partner) = away.find(|node| Some(&node.name) == view.partner.as_ref()) else {
        return false;
    };
    let (name, link) = (&partner.name, partner.in_words());
    let is_standby = view.copies.iter().any(|replica| replica.voters.contains(name));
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
        let finding = |found: &str, advice: &str| {
            Finding::new(Severity::Broken, "node", &"n1", found.to_owned()).with_advice(advice)
        };
        let mut status = status();
        status.reported_problems =
            vec![finding(PRIMARY_ALONE, "node replace n2"), finding(PAIR_SPLIT, "recover --keep")];
        let found = problems(&status);
        assert!(found.len() == 1 && found[0].found == PAIR_SPLIT, "{found:?}");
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
