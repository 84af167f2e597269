//! Admission of the node of a pair that was declared lost. It stays a member, and is refused until
//! its hello shows that it has no history of its own.
//!
//! Nothing here is stored: the recovery agent sets the state at each start.

use std::{fmt, sync::OnceLock};

use mailrook_transport::{PeerRejection, PeerRejectionCode};
use mailrook_types::NodeId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// Reason for which a node of a pair is refused, and stops its replicas before it returns.
pub const PARTNER_WENT_ON: &str =
    "the other node of the pair has gone on alone, after `mailrook recover`";

/// Node of a pair that the cluster goes on without.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Absence {
    /// ID of the node.
    pub node: NodeId,
    /// Number of the takeover from it, which is higher than that of any earlier one; `None` if it was
    /// the standby.
    pub takeover: Option<u64>,
}

/// Part of a hello that tells which history its sender follows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PairStanding {
    /// True while the sender goes on without a node.
    is_apart: bool,
    /// Latest takeover for which the sender has given up its replicas.
    yielded: u64,
}

/// This node's view of the takeovers in its pair.
#[derive(Default)]
pub struct PartnerAdmission {
    state: Mutex<State>,
    on_takeover: OnceLock<Box<dyn Fn(u64) + Send + Sync>>,
}

#[derive(Debug, Default)]
struct State {
    absence: Option<Absence>,
    yielded: u64,
    /// Latest takeover that this node's history includes.
    settled: u64,
}

impl PartnerAdmission {
    /// Sets the latest takeover that this node has `yielded` to, and the latest recovery of the meta
    /// group that it has `decided`. `on_takeover` is called when it learns of a later one.
    pub fn start(
        &self,
        yielded: u64,
        decided: u64,
        on_takeover: impl Fn(u64) + Send + Sync + 'static,
    ) {
        let mut state = self.state.lock();
        (state.yielded, state.settled) = (yielded, yielded.max(decided));
        self.on_takeover.get_or_init(|| Box::new(on_takeover));
    }

    /// Node that is refused; `None` once it has been admitted again.
    pub fn absence(&self) -> Option<Absence> {
        self.state.lock().absence
    }

    /// Refuses a node, or none.
    pub fn set_absence(&self, absence: Option<Absence>) {
        self.state.lock().absence = absence;
    }

    pub(crate) fn standing(&self) -> PairStanding {
        let state = self.state.lock();
        PairStanding { is_apart: state.absence.is_some(), yielded: state.yielded }
    }

    /// Admits the absent node again if its hello allows that.
    pub(crate) fn record_hello(&self, from: NodeId, standing: PairStanding) {
        let has_returned = |absence: &mut Absence| {
            absence.node == from && !standing.is_apart && absence.takeover <= Some(standing.yielded)
        };
        self.state.lock().absence.take_if(has_returned);
    }

    /// Rejects the absent node.
    pub(crate) fn check(&self, node: NodeId) -> Result<(), PeerRejection> {
        let Some(absence) = self.absence().filter(|absence| absence.node == node) else {
            return Ok(());
        };
        let taken_over = |takeover| PeerRejectionCode::TakenOver { takeover };
        Err(PeerRejection {
            code: absence.takeover.map_or(PeerRejectionCode::Unspecified, taken_over),
            message: PARTNER_WENT_ON.into(),
        })
    }

    /// True if this node must give up its history. It keeps one that the operator has chosen, and
    /// ignores the takeovers that an old copy of the other node remembers.
    pub(crate) fn must_yield_to(&self, takeover: u64) -> bool {
        let state = self.state.lock();
        state.absence.is_none() && takeover > state.settled
    }

    pub(crate) fn notify_takeover(&self, takeover: u64) {
        if let Some(notify) = self.on_takeover.get() {
            notify(takeover);
        }
    }
}

impl fmt::Debug for PartnerAdmission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PartnerAdmission").field("state", &self.state).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARTNER: NodeId = NodeId(2);

    #[test]
    fn absent_node_is_admitted_only_without_a_history_of_its_own() {
        for (takeover, is_apart, yielded, is_admitted) in [
            (None, false, 0, true),
            (None, true, 0, false),
            (Some(3), false, 1, false),
            (Some(3), false, 3, true),
            (Some(3), true, 3, false),
        ] {
            let admission = PartnerAdmission::default();
            admission.set_absence(Some(Absence { node: PARTNER, takeover }));
            admission.record_hello(NodeId(3), PairStanding { is_apart: false, yielded: 9 });
            admission.record_hello(PARTNER, PairStanding { is_apart, yielded });
            assert_eq!(admission.check(PARTNER).is_ok(), is_admitted, "{takeover:?} {yielded}");
        }
    }

    #[test]
    fn node_yields_only_to_a_new_takeover_that_it_does_not_contest() {
        let admission = PartnerAdmission::default();
        for (yielded, decided) in [(3, 0), (1, 3)] {
            admission.start(yielded, decided, drop);
            assert!(!admission.must_yield_to(3) && admission.must_yield_to(4));
        }
        admission.set_absence(Some(Absence { node: PARTNER, takeover: None }));
        assert!(!admission.must_yield_to(4));
    }
}
