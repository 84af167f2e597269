//! Restore of contact cards from a backup. An existing card is never replaced.

use std::collections::BTreeMap;

use mailrook_admin_api::{RestoreReply, RestoredCard};
use mailrook_store_api::{
    MailstoreCalls, batch_card_writes,
    shard::{CardOutcome, CardWrite, CommandRefusal, ContactsOperation, account_operation},
};
use mailrook_types::AccountId;

use super::request_handler::{AdminError, RequestHandler};

impl RequestHandler {
    /// Compares cards with those of an account, and adds the missing ones if `add` is set.
    pub(super) async fn restore_cards(
        &self,
        account: AccountId,
        cards: Vec<RestoredCard>,
        add: bool,
    ) -> Result<RestoreReply, AdminError> {
        let refused = |refusal: CommandRefusal| AdminError::Refused(refusal.to_string());
        let keys = Vec::from_iter(cards.iter().map(|card| card.key));
        let live = self.mailstore.cards(account, &keys).await?;
        let live = live.ok_or_else(|| refused(CommandRefusal::NoSuchAccount))?;
        let live = BTreeMap::from_iter(live.cards.into_iter().map(|of| (of.id.key, of.content)));
        let (mut writes, mut changed) = (Vec::new(), 0);
        for RestoredCard { key, content } in cards {
            match live.get(&key) {
                Some(now) => changed += u64::from(*now != content),
                None => writes.push(CardWrite::Create { key, token: None, content }),
            }
        }
        let (missing, mut without_space) = (writes.len() as u64, 0);
        if add && missing > 0 {
            let mut sequence = self.mailstore.open_operation_sequence().await?;
            for writes in batch_card_writes(writes) {
                let operation =
                    account_operation::contacts(ContactsOperation { if_in_state: None, writes });
                let reply = (self.mailstore).write_account(&mut sequence, account, operation);
                // Without `if_in_state`, the operation cannot fail its condition.
                let changed = reply.await?.map_err(refused)?;
                let stale = || AdminError::Internal("the address book has changed".to_owned());
                let outcomes = changed.ok_or_else(stale)?.outcomes;
                let full = outcomes.iter().filter(|of| **of == CardOutcome::NoSpace);
                without_space += full.count() as u64;
            }
        }
        Ok(RestoreReply::Cards { missing, changed, without_space })
    }
}
