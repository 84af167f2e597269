//! Changes of Sieve data. A script that does not fit a Raft log entry is uploaded first.

use mailrook_mailbox::{
    AccountOperation, AccountOperationReply, BodyChunk, CommandRefusal, ScriptText, SieveOperation,
};
use mailrook_store_api::{OperationTracker, StoreError};
use mailrook_types::AccountId;

use crate::{StoreClient, mailstore::REPAIR_ATTEMPTS_MAX};

impl StoreClient {
    /// Executes a Sieve operation on the account's shard.
    pub(crate) async fn change_sieve(
        &self,
        sequence: &mut OperationTracker,
        account: AccountId,
        operation: SieveOperation,
    ) -> Result<Result<AccountOperationReply, CommandRefusal>, StoreError> {
        // An upload is lost if the account moves before the operation is applied.
        for _ in 0..REPAIR_ATTEMPTS_MAX {
            let mut attempt = operation.clone();
            if let Some(text) = attempt.change.text_mut()
                && let ScriptText::Inline(bytes) = &*text
                && bytes.len() > BodyChunk::RAW_LEN
            {
                let Some(shard) = self.shard_of(account).await? else {
                    return Ok(Err(CommandRefusal::NoSuchAccount));
                };
                let (upload, digests) = self.upload_raw(shard, bytes).await?;
                *text = ScriptText::Uploaded { upload, digests };
            }
            let (op, attempt) = (sequence.begin_operation(), AccountOperation::Sieve(attempt));
            match self.send_change(sequence, op, account, attempt).await? {
                Err(CommandRefusal::BodyMissing) => {}
                outcome => return Ok(outcome),
            }
        }
        let text = "the shard repeatedly reported the uploaded script as missing";
        Err(StoreError::Unavailable(text.to_owned()))
    }
}
