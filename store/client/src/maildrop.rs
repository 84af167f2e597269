//! Locking of POP3 maildrops.

use mailrook_mailbox::{CommandRefusal, MaildropLockCommand, MaildropLockReply, shard_command};
use mailrook_store_api::{MaildropLockOutcome, StoreError};

use crate::{
    StoreClient,
    mailstore::{REPAIR_ATTEMPTS_MAX, account_missing_on_shard},
};

impl StoreClient {
    /// Sends a lock command to the account's shard. It needs no operation id, because the command
    /// identifies the lock holder.
    pub(crate) async fn maildrop_now(
        &self,
        command: MaildropLockCommand,
    ) -> Result<Result<MaildropLockOutcome, CommandRefusal>, StoreError> {
        let account = command.account;
        let call = shard_command::maildrop_lock(command);
        let (mut mended, mut move_wait) = (0, self.begin_move_wait());
        while mended < REPAIR_ATTEMPTS_MAX {
            let Some(shard) = self.shard_of(account).await? else {
                return Ok(Err(CommandRefusal::NoSuchAccount));
            };
            match self.inner.groups.write_shard(shard, &call).await? {
                // The lock moves with the account.
                Err(CommandRefusal::AccountNotHere) => {
                    self.wait_for_moved_account(account, &mut move_wait).await?;
                }
                Err(CommandRefusal::NoSuchAccount) => {
                    mended += 1;
                    if !self.recover_account(account).await? {
                        return Ok(Err(CommandRefusal::NoSuchAccount));
                    }
                }
                reply => {
                    self.inner.loads.record_request(account, shard, 0);
                    return Ok(reply.map(|reply| match reply {
                        MaildropLockReply::Done => MaildropLockOutcome::Done,
                        MaildropLockReply::InUse => MaildropLockOutcome::InUse,
                    }));
                }
            }
        }
        Err(account_missing_on_shard())
    }
}
