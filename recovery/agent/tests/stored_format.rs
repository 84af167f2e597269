//! A node reads the plan that an earlier release has stored.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

use mailrook_control::Absence;
use mailrook_recovery::{
    Decision, GroupDecision, GroupSource, Member, PairPlan, Plan, PlanRecord, Stage,
};
use mailrook_recovery_state::{AbandonedHistory, ForkCandidate};
use mailrook_types::{NodeId, ShardId, Timestamp};

/// Encoding of [`record`]. It never changes: a new format gets a new version, and a sample of its own.
const V1: &str = "0001b4240201020103016306633a3734323401020200010101010301050280c0e285e368010200010009808080801001020007\
    0101018080808010010200070501a01f01010128d00f01010203016306633a3734323404016406643a3734323401018080808020\
    01030102";

fn record() -> PlanRecord {
    let member = |name: &str| Member { name: name.to_owned(), address: format!("{name}:7424") };
    let group = |source| GroupDecision {
        node: NodeId(1),
        source,
        term: 1 << 32,
        first_commands: vec![vec![0, 7]],
    };
    let forks = [(ShardId(1), vec![ForkCandidate { index: 40, time_ms: 1_000 }])].into();
    let groups = [(ShardId::META, GroupSource::Replica(9)), (ShardId(1), GroupSource::Restored)];
    PlanRecord {
        node: NodeId(1),
        plan: Plan {
            id: 0x1234,
            survivors: [NodeId(1), NodeId(2)].into(),
            lost: [(NodeId(3), member("c"))].into(),
            old_copies: [NodeId(2)].into(),
            groups: [ShardId::META, ShardId(1)].into(),
            replaces_site: true,
            pair: Some(PairPlan { stays: NodeId(1), absent: NodeId(3), overruled: Some(5) }),
        },
        stage: Stage::Decided,
        changed: Timestamp(1_800_000_000_000),
        decision: Some(Decision {
            groups: groups.map(|(shard, source)| (shard, group(source))).into(),
            generation: 5,
            abandoned: Some(AbandonedHistory { end_ms: 2_000, forks }),
        }),
        set_aside: [ShardId(1)].into(),
        lost: [(NodeId(3), member("c")), (NodeId(4), member("d"))].into(),
        terms: [(ShardId(1), 2 << 32)].into(),
        absence: Some(Absence { node: NodeId(3), takeover: Some(2) }),
    }
}

#[test]
fn plan_encoding_is_stable() {
    assert_eq!(hex::encode(record().encode()), V1);
    assert_eq!(PlanRecord::decode(&hex::decode(V1).unwrap()).unwrap(), record());
}

#[test]
fn stages_keep_their_numbers() {
    let stages =
        [Stage::Prepared, Stage::Cancelled, Stage::Decided, Stage::Applied, Stage::Finished];
    let encoded = stages.map(|stage| hex::encode(mailrook_kv::encode(&stage)));
    assert_eq!(encoded, ["00", "01", "02", "03", "04"]);
}
