//! Every acknowledged message exists at the end, under its acknowledged UID.

use std::collections::BTreeMap;

use mailrook_types::AccountId;

use crate::simulation::failure::Failure;
use crate::simulation::{
    ledger::{Outcome, Seen},
    run::Evidence,
};

pub fn check(evidence: &Evidence) -> Result<(), Failure> {
    let reads = evidence.ledger.reads.iter();
    let last: BTreeMap<AccountId, &Seen> = reads.map(|seen| (seen.account, seen)).collect();
    for (number, append) in evidence.ledger.appends.iter().enumerate() {
        let (Outcome::Acknowledged(uid), Some(seen)) = (append.outcome, last.get(&append.account))
        else {
            continue;
        };
        // The last read counts if none was possible at the end.
        let is_before = append.ended.is_some_and(|ended| ended < seen.begun);
        if is_before && !seen.messages.contains(&(uid, number)) {
            return Err(Failure::Safety(format!(
                "message {number} of account {:?} was acknowledged with UID {uid}, and is not there",
                append.account
            )));
        }
    }
    Ok(())
}
