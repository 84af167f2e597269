//! No message exists twice, or without having been sent.

use std::collections::BTreeMap;

use crate::simulation::failure::Failure;
use crate::simulation::run::Evidence;

pub fn check(evidence: &Evidence) -> Result<(), Failure> {
    for seen in &evidence.ledger.reads {
        let mut uids = BTreeMap::new();
        for (uid, number) in &seen.messages {
            let append = evidence.ledger.appends.get(*number);
            if append.is_none_or(|append| append.account != seen.account) {
                return Err(Failure::Safety(format!(
                    "message {number} was not sent to {:?}",
                    seen.account
                )));
            }
            if let Some(other) = uids.insert(number, uid) {
                return Err(Failure::Safety(format!(
                    "message {number} is there as UID {other} and as UID {uid}"
                )));
            }
        }
    }
    Ok(())
}
