//! Typed call for each [`ShardCommand`], which documents the arguments and feature levels.

use mailrook_types::{Timestamp, calls};

use crate::{
    AccountCommand, AccountMoveCommand, AccountMoveReply, AccountOperationReply, CommandRefusal,
    DeliverCommand, DeliveryAckConfirmation, DeliveryOutcome, MaildropLockCommand,
    MaildropLockReply, QueueCommand, QueueReply, ShardCommand, ShardReply, SharedTableCommand,
    SharedTableReply, SieveActions, SlotMoveCommand, SlotMoveReply, UploadChunkCommand,
};

calls! {
    ShardCommand => ShardReply;

    /// Carries the request of an [`account_operation`](crate::account_operation) call.
    pub fn account(command: AccountCommand) -> Result<AccountOperationReply, CommandRefusal> {
        ShardCommand::Account(command);
        ShardReply::Account(outcome) => outcome,
    }

    /// Carries the request of a [`queue_command`](crate::queue_command) call.
    pub fn queue(command: QueueCommand) -> Result<QueueReply, CommandRefusal> {
        ShardCommand::Queue(command);
        ShardReply::Queue(outcome) => outcome,
    }

    /// Carries the request of an [`account_move_step`](crate::account_move_step) call.
    pub fn move_account(command: AccountMoveCommand) -> Result<AccountMoveReply, CommandRefusal> {
        ShardCommand::MoveAccount(command);
        ShardReply::Move(outcome) => outcome,
    }

    /// Delivers a message, and returns the outcome for each recipient.
    pub fn deliver(delivery: DeliverCommand) -> Vec<DeliveryOutcome> {
        ShardCommand::Deliver(delivery);
        ShardReply::Deliver(outcomes) => outcomes,
        ShardReply::DeliverAndConfirmationsNotHere(outcomes, _) => outcomes,
    }

    /// Delivers incoming mail; see [`ShardCommand::transmission`].
    pub fn transmission(
        delivery: DeliverCommand,
        begun: Option<Timestamp>,
        actions: Vec<Option<SieveActions>>,
    ) -> Vec<DeliveryOutcome> {
        ShardCommand::transmission(delivery, begun, actions);
        ShardReply::Deliver(outcomes) => outcomes,
        ShardReply::DeliverAndConfirmationsNotHere(outcomes, _) => outcomes,
    }

    /// Uploads a chunk of a body.
    pub fn upload(chunk: UploadChunkCommand) -> Result<(), CommandRefusal> {
        ShardCommand::Upload(chunk);
        ShardReply::Uploaded(outcome) => outcome,
    }

    /// Stores confirmations, and returns those for accounts on other shards.
    pub fn confirm(confirmations: Vec<DeliveryAckConfirmation>) -> Vec<DeliveryAckConfirmation> {
        ShardCommand::Confirm(confirmations);
        ShardReply::Done => Vec::new(),
        ShardReply::ConfirmationsNotHere(elsewhere) => elsewhere,
    }

    /// Changes table entries, and returns the result of each change.
    pub fn table(command: SharedTableCommand) -> Result<Vec<SharedTableReply>, CommandRefusal> {
        ShardCommand::Table(command);
        ShardReply::Table(outcome) => outcome,
    }

    /// Adds a batch of table entries to the index by key.
    pub fn index_tables() -> () {
        ShardCommand::IndexTables;
        ShardReply::Done => (),
    }

    /// Executes a step of a slot move.
    pub fn move_slots(command: SlotMoveCommand) -> Result<SlotMoveReply, CommandRefusal> {
        ShardCommand::MoveSlots(command);
        ShardReply::Slots(outcome) => outcome,
    }

    /// Acquires, renews or releases a maildrop lock.
    pub fn maildrop_lock(
        command: MaildropLockCommand,
    ) -> Result<MaildropLockReply, CommandRefusal> {
        ShardCommand::MaildropLock(command);
        ShardReply::Maildrop(outcome) => outcome,
    }

    /// Advances the log time, and removes some expired data.
    pub fn tick() -> () {
        ShardCommand::Tick;
        ShardReply::Done => (),
    }

    /// Removes a batch of unused bodies early, and returns where to continue.
    pub fn free_bodies(from: Option<Timestamp>) -> Option<Timestamp> {
        ShardCommand::FreeBodies(from);
        ShardReply::BodiesFreed(next) => next,
    }

    /// Rewinds the log time after a clock ran ahead.
    pub fn rewind_time(from: Timestamp) -> () {
        ShardCommand::RewindTime { from };
        ShardReply::Done => (),
    }
}
