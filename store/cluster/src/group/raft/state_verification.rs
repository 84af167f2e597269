//! Verifies the entire state before it is copied to a group's second replica.
//!
//! A sole replica keeps serving its intact data despite damage. A transfer passes over damaged bodies,
//! but would fail at any other damage, so no replica is added until all records are readable.

use std::{ops::ControlFlow, sync::Arc};

use mailrook_kv::{KeySpace, KvError, ReadView, ScanDirection};
use tokio::sync::OwnedMutexGuard;

use super::{
    raft_group::RaftGroup, replica_state::ReplicaState, snapshot_sender::TemporaryCheckpoint,
};
use crate::{
    GroupError,
    simulation::run_blocking,
    state::{Damage, GroupStateStore},
};

/// Upper bound for all keys. The first byte of a key is a table tag, which is always lower.
const KEY_END: [u8; 1] = [0xff];

/// Verification cursor. It lets a retry, after damage or after the caller gave up, resume without
/// reading everything again.
#[derive(Default)]
pub(super) struct StateVerification {
    /// Number of verified key spaces.
    spaces_done: usize,
    /// Last key successfully read in the key space that is being verified.
    last_key: Vec<u8>,
}

impl StateVerification {
    fn resume(
        &mut self,
        state: &GroupStateStore,
        replica_state: &ReplicaState,
    ) -> Result<(), KvError> {
        let mut read = Ok(());
        state.visit(&mut |snapshot| read = self.resume_in_snapshot(snapshot, replica_state))?;
        match (read, KeySpace::ALL.get(self.spaces_done)) {
            // Bodies come last. A transfer needs only that their files open.
            (Err(KvError::Damaged(cause)), Some(KeySpace::Body)) => {
                let folder = state.checkpoint_folder("verification");
                state.checkpoint(&folder)?;
                drop(TemporaryCheckpoint { folder });
                state.report_damage(Damage::Unlocated(cause));
                Ok(())
            }
            (read, _) => read,
        }
    }

    fn resume_in_snapshot(
        &mut self,
        snapshot: &dyn ReadView,
        replica_state: &ReplicaState,
    ) -> Result<(), KvError> {
        while let Some(space) = KeySpace::ALL.get(self.spaces_done).copied() {
            let start = self.last_key.clone();
            let last = &mut self.last_key;
            let mut is_stopped = false;
            snapshot.scan(space, &start, &KEY_END, ScanDirection::Forward, &mut |key, _| {
                key.clone_into(last);
                is_stopped = replica_state.check_running().is_err();
                match is_stopped {
                    true => ControlFlow::Break(()),
                    false => ControlFlow::Continue(()),
                }
            })?;
            if is_stopped {
                break;
            }
            self.spaces_done += 1;
            self.last_key.clear();
        }
        Ok(())
    }
}

impl RaftGroup {
    /// Reads the rest of the state. Fails if it has damage that a transfer cannot pass over.
    pub(super) async fn verify_state(
        &self,
        mut verification: OwnedMutexGuard<StateVerification>,
    ) -> Result<OwnedMutexGuard<StateVerification>, GroupError> {
        let (state, replica_state) = (Arc::clone(&self.state), Arc::clone(&self.replica_state));
        // The read continues even if the caller gives up.
        let read = run_blocking(move || {
            let read = verification.resume(&state, &replica_state);
            (read, verification)
        });
        let refused = |cause: String| GroupError::Refused { cause };
        let (read, verification) = read.await.map_err(|error| refused(error.to_string()))?;
        self.replica_state.check_running()?;
        match read {
            Ok(()) => Ok(verification),
            Err(KvError::Damaged(what)) => Err(refused(format!(
                "stored data is damaged, and a new replica would inherit the damage: restore or \
                 delete the messages that cannot be opened, or restore the data directory from a \
                 backup ({what})"
            ))),
            Err(error) => Err(refused(error.to_string())),
        }
    }
}
