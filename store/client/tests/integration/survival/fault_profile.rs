//! Faults of the back ends, and their frequency.

use std::time::Duration;

use crate::survival::dice::Chance;

/// Kinds of faults in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultProfile {
    /// No faults.
    NoFaults,
    /// Nodes die and return, leaders change, and answers are lost. No outage is longer than a call is repeated.
    ShortFaults(Option<InjectedBug>),
    /// The same, and outages longer than a call is repeated.
    Outages,
}

/// Injected bug that the comparison must find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InjectedBug {
    /// A command with a lost answer is repeated as another operation.
    NewOperationForARepeat,
    /// A new leader answers before it has applied everything acknowledged.
    StaleAfterAnElection,
}

/// Fault of one call to a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The leader's process ends before it has acted.
    DiesBefore,
    /// The leader's process ends between commit and answer.
    DiesAfter,
    /// The command is committed, and only its answer is lost.
    AnswerLost,
    /// The command is not carried out.
    RequestLost,
    /// Another node leads from now on.
    HandOver,
    /// The call takes this long.
    Stall(Duration),
    /// The command is carried out late, after its sender has given up.
    Late(Duration),
    /// The group has no leader for this long.
    Outage(Duration),
}

/// Percentage of calls with a fault: a session of forty commands meets about ten.
const STRUCK_PERCENT: u64 = 8;
/// Percentage of outages among the faults of [`FaultProfile::Outages`].
const OUTAGE_PERCENT: u64 = 12;

impl FaultProfile {
    /// True if a session may have to report the store as unavailable.
    pub fn is_long(self) -> bool {
        self == FaultProfile::Outages
    }

    /// The injected bug.
    pub fn injected_bug(self) -> Option<InjectedBug> {
        match self {
            FaultProfile::ShortFaults(injected_bug) => injected_bug,
            FaultProfile::NoFaults | FaultProfile::Outages => None,
        }
    }

    /// Draws the fault of the next call.
    pub fn draw(self, chance: &mut Chance) -> Option<Fault> {
        if self == FaultProfile::NoFaults || !chance.percent(STRUCK_PERCENT) {
            return None;
        }
        if self.is_long() && chance.percent(OUTAGE_PERCENT) {
            // Longer than `StoreClientOptions::default().deadline`, and shorter than a server waits for a command.
            return Some(Fault::Outage(Duration::from_secs(chance.range(21, 60))));
        }
        let short = Duration::from_millis(chance.range(5, 800));
        Some(match chance.range(0, 7) {
            0 => Fault::DiesBefore,
            1 => Fault::DiesAfter,
            2 => Fault::AnswerLost,
            3 => Fault::RequestLost,
            4 => Fault::HandOver,
            5 => Fault::Stall(short),
            _ => Fault::Late(short),
        })
    }
}
