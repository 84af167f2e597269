//! Health check of the background scrub.

use std::time::Duration;

use mailrook_admin_api::{ReplicaDamage, ScrubStatus, Severity, list_shards};
use mailrook_types::ShardId;

use super::{findings_builder::FindingsBuilder, node::days};

/// Maximum number of messages listed in a finding. `status --json` lists more.
const NAMED_MESSAGES_MAX: usize = 3;

/// Minimum time before a scrub pass counts as overdue, because a pass may take longer than a short
/// scrub interval.
const OVERDUE_SECONDS_MIN: u64 = 86_400;

/// Reports unrepaired damage, and a scrub pass that is overdue by a full interval.
pub(super) fn judge(notes: &mut FindingsBuilder, scrub: &ScrubStatus) {
    for damage in &scrub.damage {
        let advice = match damage.messages.is_empty() {
            true => {
                "Damage to deleted mail needs no restore: the warning ends when that data \
                 is purged. If the cause names a table (.sst) or commands fail, and no replica is \
                 intact, run `mailrook recover --key backup.key`. Check the disk \
                 (dmesg, smartctl)."
            }
            false => {
                "Start any node that is down. If the messages stay listed, run `mailrook recover \
                 --key backup.key`, or delete them. Check the disk (dmesg, smartctl)."
            }
        };
        notes.add(Severity::Warning, describe(damage), advice);
    }
    let overdue_after = (2 * scrub.every_seconds).max(OVERDUE_SECONDS_MIN);
    if scrub.every_seconds > 0 && scrub.unverified_seconds > overdue_after {
        let age = days(Duration::from_secs(scrub.unverified_seconds));
        notes.add(
            Severity::Warning,
            format!("The scrub is overdue: a replica has not been read in full for {age}."),
            "Raise store.scrub_rate_max or store.scrub_every, and look for scrub errors in the log.",
        );
    }
}

fn describe(damage: &ReplicaDamage) -> String {
    let shard = list_shards(&[ShardId(damage.shard)]);
    let named = damage.messages.iter().take(NAMED_MESSAGES_MAX);
    let mut named: Vec<String> = named
        .map(|message| format!("UID {} in {} of {}", message.uid, message.mailbox, message.account))
        .collect();
    if damage.messages.len() > NAMED_MESSAGES_MAX {
        named.push("and more (see --json)".to_owned());
    }
    let affected = match named.is_empty() {
        true => String::new(),
        false => format!(" Affected: {}.", named.join(", ")),
    };
    format!(
        "The replica of {shard} is damaged, and {}.{affected} Cause: {}.",
        damage.obstacle, damage.cause
    )
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::{problems, testing::status};

    fn found(scrub: Value) -> Vec<String> {
        let mut status = status();
        status.scrub = serde_json::from_value(scrub).unwrap();
        problems(&status).into_iter().map(|problem| problem.found).collect()
    }

    #[test]
    fn a_pass_that_is_late_by_an_interval_is_a_problem() {
        let day = 86_400;
        let after = |every: u64, unverified: u64| {
            found(json!({"every_seconds": every * day, "unverified_seconds": unverified * day}))
        };
        assert_eq!(after(14, 28), [""; 0]);
        assert_eq!(after(0, 400), [""; 0]);
        assert_eq!(
            after(14, 29),
            ["The scrub is overdue: a replica has not been read in full for 29 days."]
        );
    }

    #[test]
    fn advice_for_a_damaged_table_is_to_restore() {
        let damage = json!({"shard": 3, "cause": "CRC", "obstacle": "none", "messages": []});
        let mut status = status();
        status.scrub = serde_json::from_value(json!({"damage": [damage]})).unwrap();
        let all = format!("{:?}", problems(&status));
        assert!(all.contains("recover --key"), "{all}");
    }

    #[test]
    fn damage_is_a_problem_that_names_the_mail() {
        let message = json!({"account": "a@b.test", "mailbox": "INBOX", "uid": 7});
        let damage = json!({"shard": 3, "cause": "CRC", "obstacle": "there is no other replica", "messages": [message]});
        assert_eq!(
            found(json!({"damage": [damage]})),
            [
                "The replica of shard 3 is damaged, and there is no other replica. Affected: UID 7 in INBOX of a@b.test. Cause: CRC."
            ]
        );
    }
}
