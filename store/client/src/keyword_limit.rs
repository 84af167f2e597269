//! Reclaiming of unused keywords when a mailbox hits its keyword limit, which also counts keywords
//! that no message has any more.

use mailrook_mailbox::{AccountOperation, AccountOperationReply, CommandRefusal};
use mailrook_store_api::OperationTracker;
use mailrook_types::AccountId;

use crate::StoreClient;

impl StoreClient {
    /// Makes the shard drop unused keywords if `outcome` hit the keyword limit. Returns true if the
    /// operation changed nothing and should be retried. If reclaiming fails, the original outcome
    /// stands.
    pub(crate) async fn reclaim_keywords(
        &self,
        sequence: &mut OperationTracker,
        account: AccountId,
        outcome: &Result<AccountOperationReply, CommandRefusal>,
    ) -> bool {
        let (met_limit, changed_nothing) = match outcome {
            Err(refusal) => (refusal.is_keyword_limit(), true),
            Ok(AccountOperationReply::EmailsUpdated(updated)) => {
                let mut refusals = updated.outcomes.iter().filter_map(|of| of.as_ref().err());
                let met_limit = refusals.any(CommandRefusal::is_keyword_limit);
                (met_limit, updated.outcomes.iter().all(Result::is_err))
            }
            Ok(_) => (false, false),
        };
        if !met_limit {
            return false;
        }
        let op = sequence.begin_operation();
        let reclaimed = self.send_change(sequence, op, account, AccountOperation::ReclaimKeywords);
        matches!(reclaimed.await, Ok(Ok(_))) && changed_nothing
    }
}
