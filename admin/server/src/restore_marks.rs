//! Progress of restores that recreate objects.
//!
//! An object has a mark, which holds the time of its recreation, until its restore ends. Each
//! setting that returns with it leaves a receipt, so that a repeated restore can tell a revoked
//! setting from one that is still due. The server writes it, because the client may be interrupted.

use std::time::Duration;

use mailrook_admin_api::{ForwardingInfo, PolicyState, RestoredSetting};
use mailrook_shared_state::{Codec, Table, table_ids};
use mailrook_sieve_store::Forwarding;
use mailrook_store_api::{meta::MetaCommand, shard::ScriptRef};
use mailrook_types::{Address, Timestamp};

use super::request_handler::{AdminError, RequestHandler};

/// Age at which an unfinished restore counts as abandoned.
const MARK_LIFETIME: Duration = Duration::from_secs(7 * 86_400);

/// Maximum number of objects to which a setting refers: its owner and its target.
const OBJECTS_MAX: usize = 2;

/// Receipts, by the digest of an object's key, its mark, and the setting's name.
const RECEIPTS: Table<()> = Table::new(table_ids::RESTORE_RECEIPTS, Codec::VERSIONED);

impl RequestHandler {
    /// Returns true if the object is marked, after applying `set`.
    pub(super) async fn unfinished_mark(
        &self,
        object: &str,
        set: Option<bool>,
    ) -> Result<bool, AdminError> {
        let Some(is_marked) = set else {
            return Ok(self.current_mark(object).await?.is_some());
        };
        let name = mark_setting(object);
        let value = is_marked.then(|| Timestamp::now().0.to_be_bytes().to_vec());
        self.change(MetaCommand::PutSetting { name, value }).await?;
        Ok(is_marked)
    }

    /// Applies a setting, unless each of its marked `objects` has a receipt for it.
    pub(super) async fn restore_once(
        &self,
        user: &Address,
        objects: &[String],
        item: &str,
        setting: RestoredSetting,
    ) -> Result<PolicyState, AdminError> {
        if objects.len() > OBJECTS_MAX {
            let text = format!("a setting refers to at most {OBJECTS_MAX} objects");
            return Err(AdminError::Invalid(text));
        }
        let (mut is_marked, mut lacking) = (false, Vec::new());
        for object in objects {
            if let Some(mark) = self.current_mark(object).await? {
                is_marked = true;
                let key =
                    blake3::hash(&[object.as_bytes(), mark.as_slice(), item.as_bytes()].concat());
                if RECEIPTS.get(&*self.tables, key.as_bytes()).await?.is_none() {
                    lacking.push(key);
                }
            }
        }
        let is_due = !is_marked || !lacking.is_empty();
        let state = self.restore_setting(user, setting, is_due).await?;
        let expires = Timestamp::now().saturating_add(MARK_LIFETIME);
        for key in lacking {
            let receipt = RECEIPTS.put(key.as_bytes(), &(), Some(expires));
            receipt.apply(&*self.tables).await?;
        }
        Ok(state)
    }

    async fn restore_setting(
        &self,
        user: &Address,
        setting: RestoredSetting,
        is_due: bool,
    ) -> Result<PolicyState, AdminError> {
        let applied = match setting {
            RestoredSetting::Policy { policy } => {
                return self.restore_policy(*policy, is_due).await;
            }
            _ if !is_due => return Ok(PolicyState::Missing),
            RestoredSetting::Share { mailbox, with, rights } => {
                self.share(user, &mailbox, &with, &rights).await
            }
            RestoredSetting::Alias { alias } => {
                Box::pin(self.guard_restore(&alias, user)).await?;
                let (address, targets) = (alias, vec![user.clone()]);
                self.execute(MetaCommand::AddAlias { address, targets }).await
            }
            RestoredSetting::CatchAll { domain } => {
                let target = Some(user.clone());
                self.change(MetaCommand::SetCatchAll { domain, target }).await
            }
            RestoredSetting::Forwarding { forwarding: ForwardingInfo { targets, keep_copy } } => {
                let forwarding = Forwarding { targets, keep_copy, ..Forwarding::default() };
                let account = self.known_account(user).await?.id;
                self.sieve.restore_forwarding(account, forwarding).await?;
                return Ok(PolicyState::Restored);
            }
            RestoredSetting::ActiveScript { name } => {
                // Unlike `sieve activate`, this leaves a disabled account's scripts suspended.
                let account = self.known_account(user).await?.id;
                let script = Some(ScriptRef::Name(name));
                self.sieve.activate(account, script, None).await?;
                return Ok(PolicyState::Restored);
            }
        };
        applied.map(|_| PolicyState::Restored)
    }

    async fn current_mark(&self, object: &str) -> Result<Option<Vec<u8>>, AdminError> {
        let mark = self.directory.setting(&mark_setting(object)).await?;
        Ok(mark.filter(|mark| is_current_mark(mark, Timestamp::now())))
    }
}

fn mark_setting(object: &str) -> String {
    format!("restore-unfinished-{object}")
}

fn is_current_mark(mark: &[u8], now: Timestamp) -> bool {
    <[u8; 8]>::try_from(mark)
        .is_ok_and(|time| now.distance(Timestamp(i64::from_be_bytes(time))) < MARK_LIFETIME)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mark_of_an_abandoned_restore_expires() {
        let mark = [0, 0, 0, 0, 0, 0, 1, 0];
        let end = Timestamp(256).saturating_add(MARK_LIFETIME);
        assert!(is_current_mark(&mark, Timestamp(end.0 - 1)));
        assert!(!is_current_mark(&mark, end));
    }
}
