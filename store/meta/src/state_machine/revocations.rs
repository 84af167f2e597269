//! Commands that end sessions, and the writing side of the revocation log.

use mailrook_kv::KvError;
use mailrook_types::{AccountId, Feature};

use super::{CommandHandler, HandlerResult};
use crate::{AccountRecord, MetaCommand, MetaReply, key, tables::put};

/// True if the command can take access away from an open session.
pub(super) fn may_revoke(command: &MetaCommand) -> bool {
    matches!(
        command,
        MetaCommand::RemoveAccount(_)
            | MetaCommand::ReplaceAccount { .. }
            | MetaCommand::SetEnabled { .. }
            | MetaCommand::PutCredential { .. }
            | MetaCommand::RemoveCredential { .. }
            | MetaCommand::RenewCredential { .. }
            | MetaCommand::SetSecondFactor { .. }
            | MetaCommand::RevokeSessions(_)
            | MetaCommand::RecheckSessions(_)
            | MetaCommand::SetHome { .. }
    )
}

/// Gives each password a new version, which ends its sessions. A session identifies its password by
/// version, so versions must be unique.
pub(super) fn renew_password_versions(record: &mut AccountRecord) {
    for password in &mut record.credentials {
        record.credentials_version += 1;
        password.version = record.credentials_version;
    }
}

/// Invalidates all logins of an account; its passwords stay valid.
pub(super) fn end_sessions(record: &mut AccountRecord) {
    // Increment even if there is no password, to end token-based and proxied sessions.
    record.credentials_version += 1;
    renew_password_versions(record);
}

impl CommandHandler<'_, '_> {
    pub(super) fn revoke_sessions(&mut self, account: AccountId) -> HandlerResult {
        let Some(mut record) = self.tables().account(account)? else {
            return Ok(MetaReply::Done);
        };
        end_sessions(&mut record);
        self.put_account(&record);
        Ok(MetaReply::Account(Box::new(record)))
    }

    pub(super) fn recheck_sessions(&mut self, account: AccountId) -> HandlerResult {
        let record = self.tables().account(account)?;
        Ok(record.map_or(MetaReply::Done, |record| MetaReply::Account(Box::new(record))))
    }

    /// Appends the account of a reply to the revocation log.
    pub(super) fn log_revocation(&mut self, reply: &MetaReply) -> Result<(), KvError> {
        if let MetaReply::Account(record) | MetaReply::Removed(record) = reply
            && self.feature_level()? >= Feature::Revocations.level()
        {
            self.append_revocation(record.id)?;
        }
        Ok(())
    }

    pub(super) fn append_revocation(&mut self, account: AccountId) -> Result<(), KvError> {
        let number = self.next_number(key::LAST_REVOCATION)?;
        put(self.view, key::revocation(number), &(number, account));
        Ok(())
    }

    /// Leaves a gap in the revocation log, which makes every node check all its sessions.
    pub(super) fn recheck_all_sessions(&mut self) -> Result<(), KvError> {
        self.next_number(key::LAST_REVOCATION).map(drop)
    }
}
