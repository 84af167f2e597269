//! Commands that end sessions, and the writing side of the revocation log.

use mailrook_kv::KvError;
use mailrook_types::AccountId;

use super::{CommandHandler, HandlerResult};
use crate::{AccountRecord, LEVEL_REVOCATIONS, MetaCommand, MetaReply, key, tables::put};

/// True if the command can take access away from an open session.
pub(super) fn may_revoke(command: &MetaCommand) -> bool {
    matches!(
        command,
        MetaCommand::RemoveAccount(_)
            | MetaCommand::SetEnabled { .. }
            | MetaCommand::PutCredential { .. }
            | MetaCommand::RemoveCredential { .. }
            | MetaCommand::SetSecondFactor { .. }
            | MetaCommand::RevokeSessions(_)
            | MetaCommand::RecheckSessions(_)
    )
}

/// Gives each password a new version, which ends its sessions. A session knows its password by the version, so no two
/// may have the same.
pub(super) fn renew_password_versions(record: &mut AccountRecord) {
    for password in &mut record.credentials {
        record.credentials_version += 1;
        password.version = record.credentials_version;
    }
}

impl CommandHandler<'_, '_> {
    pub(super) fn revoke_sessions(&mut self, account: AccountId) -> HandlerResult {
        let Some(mut record) = self.tables().account(account)? else {
            return Ok(MetaReply::Done);
        };
        // Also without any password, for the sessions of tokens.
        record.credentials_version += 1;
        renew_password_versions(&mut record);
        self.put_account(&record);
        Ok(MetaReply::Account(Box::new(record)))
    }

    pub(super) fn recheck_sessions(&mut self, account: AccountId) -> HandlerResult {
        let record = self.tables().account(account)?;
        Ok(record.map_or(MetaReply::Done, |record| {
            MetaReply::Account(Box::new(record))
        }))
    }

    /// Appends the account of a reply to the revocation log.
    pub(super) fn log_revocation(&mut self, reply: &MetaReply) -> Result<(), KvError> {
        if let MetaReply::Account(record) | MetaReply::Removed(record) = reply
            && self.feature_level()? >= LEVEL_REVOCATIONS
        {
            let number = self.next_number(key::LAST_REVOCATION)?;
            put(self.view, key::revocation(number), &(number, record.id));
        }
        Ok(())
    }
}
