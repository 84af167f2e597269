//! Commands that manage the second factors of accounts.

use mailrook_types::{AccountId, Address};

use super::{CommandHandler, HandlerResult, limit};
use crate::{
    CredentialScope, MetaRefusal, MetaReply, SecondFactor, key,
    tables::{delete, put},
};

/// Maximum number of recovery codes per account.
pub const RECOVERY_CODES_MAX: usize = 32;
/// Maximum length of a TOTP secret: the block size of the hash function (RFC 2104 §2).
const TOTP_KEY_BYTES_MAX: usize = 64;

impl CommandHandler<'_, '_> {
    pub(super) fn set_second_factor(
        &mut self,
        address: Address,
        factor: Option<SecondFactor>,
    ) -> HandlerResult {
        let mut record = self.require_account(&address)?;
        let browser_alone = vec![CredentialScope::Browser];
        let (scopes_before, scopes) = match &factor {
            Some(factor) => {
                let key_len = factor.totp_key.reveal().len();
                if key_len > TOTP_KEY_BYTES_MAX || factor.recovery_codes.len() > RECOVERY_CODES_MAX
                {
                    return Err(limit(format!(
                        "a second factor has a key of at most {TOTP_KEY_BYTES_MAX} bytes, and {RECOVERY_CODES_MAX} recovery codes"
                    )));
                }
                (Vec::new(), browser_alone)
            }
            None => (browser_alone, Vec::new()),
        };
        for password in &mut record.credentials {
            if password.scopes == scopes_before {
                password.scopes.clone_from(&scopes);
            }
        }
        // Logins in progress have read the old scopes.
        record.credentials_version += 1;
        match factor {
            Some(factor) => {
                let factor = SecondFactor { created: self.now, ..factor };
                put(self.view, key::second_factor(record.id), &factor);
            }
            None => delete(self.view, key::second_factor(record.id)),
        }
        self.put_account(&record);
        Ok(MetaReply::Account(Box::new(record)))
    }

    pub(super) fn use_recovery_code(
        &mut self,
        account: AccountId,
        code_hash: [u8; 32],
    ) -> HandlerResult {
        let factor = self.tables().second_factor(account)?;
        let mut factor = factor.ok_or(MetaRefusal::NoSuchRecoveryCode)?;
        let before = factor.recovery_codes.len();
        factor.recovery_codes.retain(|left| *left != code_hash);
        if factor.recovery_codes.len() == before {
            return Err(MetaRefusal::NoSuchRecoveryCode.into());
        }
        put(self.view, key::second_factor(account), &factor);
        Ok(MetaReply::Done)
    }
}
