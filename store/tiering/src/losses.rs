//! Search for the accounts that need the lost packs.

use std::collections::{BTreeMap, BTreeSet};

use mailrook_mailbox::{PackId, cold::body_parts};
use mailrook_types::AccountId;

use crate::{
    Interruption, LostPack, TierReport,
    inventory::Inventory,
    round::{Round, Timer},
    walk::MessageWalk,
};

/// Maximum number of lost packs that a report names.
const REPORTED_PACKS_MAX: usize = 16;

/// Maximum number of accounts that it names for each.
const REPORTED_ACCOUNTS_MAX: usize = 256;

#[derive(Default)]
pub(crate) struct LossSurvey {
    /// Packs of the last walk, with their live bytes at its start.
    packs: Vec<(PackId, u64)>,
    walk: Option<MessageWalk>,
    accounts: BTreeMap<PackId, BTreeSet<AccountId>>,
    /// Runs until a walk is repeated even for unchanged packs, whose parts may have other owners.
    timer: Timer,
}

impl LossSurvey {
    /// Updates the report's list of lost packs. Returns true while their accounts are searched.
    pub(crate) fn run(
        &mut self,
        round: &Round<'_>,
        inventory: &Inventory,
        report: &mut TierReport,
    ) -> Result<bool, Interruption> {
        let lost = Vec::from_iter(inventory.lost().take(REPORTED_PACKS_MAX));
        let is_current = lost == self.packs && self.timer.is_running(round.now_ms());
        if lost.is_empty() {
            *self = LossSurvey::default();
        } else if self.walk.is_none() && !is_current {
            self.walk = Some(MessageWalk::start(round)?);
            self.accounts = lost.iter().map(|(pack, _)| (*pack, BTreeSet::new())).collect();
            self.packs.clone_from(&lost);
        }
        if let Some(walk) = &mut self.walk {
            walk.advance(round, |view, message| {
                for part in body_parts(view, &message.hash)? {
                    if let Some(found) =
                        part.location.and_then(|at| self.accounts.get_mut(&at.pack))
                        && message.is_served
                        && found.len() < REPORTED_ACCOUNTS_MAX
                    {
                        found.insert(message.account);
                    }
                }
                Ok(())
            })?;
            self.timer.start(round.now_ms(), round.pass_interval_ms());
        }
        self.walk.take_if(|walk| walk.is_finished());
        let previous = std::mem::take(&mut report.lost);
        for (pack, _) in lost {
            // Until the walk ends, the last result is the more complete one.
            let accounts = match previous.iter().find(|old| old.pack == pack) {
                Some(old) if self.walk.is_some() => old.accounts.clone(),
                _ => self.accounts.get(&pack).into_iter().flatten().copied().collect(),
            };
            report.lost.push(LostPack { pack, accounts });
        }
        Ok(self.walk.is_some())
    }
}
