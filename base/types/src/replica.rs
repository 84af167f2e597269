//! Capabilities of a replica. A node derives them from its own replica, and the planner from the
//! nodes' reports. They are neither stored nor sent.

/// Condition of a replica, and the duties that it can perform in it.
///
/// Supplying a chunk of a body needs no capability: every member is asked for what it can read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaCapabilities {
    /// False for a learner.
    pub is_voter: bool,
    /// True if the replica is reachable and takes part in Raft.
    pub is_running: bool,
    /// True if the replica keeps up with its leader.
    pub is_current: bool,
    /// Condition of its stored data.
    pub data: ReplicaData,
}

/// Condition of a replica's stored data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaData {
    /// The tables are out of service. If the replica runs, it is log-only.
    Unusable,
    /// The tables serve all but the damaged records.
    DamagedTables,
    /// Bodies are damaged, or the damage has not been located yet.
    DamagedBodies,
    /// No damage is known.
    Intact,
}

impl ReplicaCapabilities {
    /// True if the replica counts towards a quorum, which needs no tables.
    pub fn can_vote(self) -> bool {
        self.is_voter && self.is_running
    }

    /// True if the replica applies commands and answers reads.
    pub fn can_serve(self) -> bool {
        self.is_running && self.data != ReplicaData::Unusable
    }

    /// True if the tables must be reopened or rebuilt.
    pub fn has_failed_tables(self) -> bool {
        matches!(self.data, ReplicaData::Unusable | ReplicaData::DamagedTables)
    }

    /// True if another replica can be rebuilt from this one.
    pub fn can_supply_tables(self) -> bool {
        self.is_running && !self.has_failed_tables()
    }

    /// True if the replica could take over as leader at once.
    pub fn can_lead(self) -> bool {
        self.is_voter && self.is_current && self.can_supply_tables()
    }

    /// True if the replica applies changes soon after they commit, so that watches can follow it.
    pub fn reports_changes(self) -> bool {
        self.is_current && self.can_serve()
    }

    /// True if the replica runs without known damage.
    pub fn is_intact(self) -> bool {
        self.is_running && self.data == ReplicaData::Intact
    }
}
