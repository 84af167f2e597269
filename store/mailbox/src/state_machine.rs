//! Entry point of the state machine.

use mailrook_kv::{
    ApplyError, ApplyResult, BodyKeyDecoder, ReadView, StateMachine, StateView, WorkEstimate,
};

use crate::{ShardCommand, apply};

/// State machine of a shard. It has no state of its own: everything is in the store.
#[derive(Clone, Copy, Debug, Default)]
pub struct ShardStateMachine;

impl StateMachine for ShardStateMachine {
    fn apply(
        &self,
        view: &mut StateView<'_>,
        time_ms: i64,
        command: &[u8],
    ) -> Result<ApplyResult, ApplyError> {
        let command = ShardCommand::decode(command)?;
        Ok(apply::apply(view, time_ms, &command)?)
    }

    fn frees_space(&self, command: &[u8]) -> bool {
        // A command that cannot be decoded is refused here for lack of space, or fails when it is
        // applied.
        ShardCommand::decode(command).is_ok_and(|command| command.frees_space())
    }

    fn estimate_work(&self, view: &dyn ReadView, command: &[u8]) -> WorkEstimate {
        // Each relayed message takes several of these, and they need no estimate.
        if ShardCommand::is_encoded_queue_command(command) {
            return WorkEstimate::default();
        }
        let estimate = |command| crate::work_estimate::estimate(view, &command);
        ShardCommand::decode(command).map(estimate).unwrap_or_default()
    }

    fn body_key_decoder(&self) -> Option<BodyKeyDecoder> {
        Some(crate::export::chunk_keys)
    }

    fn rewinds_time(&self, command: &[u8]) -> bool {
        matches!(ShardCommand::decode(command), Ok(ShardCommand::RewindTime { .. }))
    }
}
