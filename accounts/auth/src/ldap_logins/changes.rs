//! Detects that a password was changed in LDAP.
//!
//! The last good password is not enough for this: it is forgotten when LDAP refuses it, and expires
//! long before a browser session does. A second row per account therefore keeps a fingerprint of
//! the password with which the open sessions have logged in. Only the node with the account's
//! pending bind writes that row.

use std::time::Duration;

use mailrook_net::BlockingPool;
use mailrook_shared_state::{Codec, Table, table_ids::LDAP_PASSWORDS};
use mailrook_store_api::{StoreError, meta::AccountRecord};
use mailrook_types::{AccountId, Timestamp};
use serde::{Deserialize, Serialize};

use super::{CheckKey, LdapCheck, LdapLogins, row_key, state::SlowHash};
use crate::password_changes::{RenewalBudget, renew_password};

/// Retention time of a fingerprint. A browser session that is in use never expires.
const KEPT_FOR: Duration = Duration::from_secs(400 * 24 * 3600);
/// Age at which a bind rewrites a fingerprint, to extend its retention.
const REWRITTEN_AFTER: Duration = Duration::from_secs(30 * 24 * 3600);

/// Password of each account's sessions, under [`session_key`].
pub(super) const SESSION_PASSWORDS: Table<SessionPassword> =
    Table::new(LDAP_PASSWORDS, Codec::VERSIONED).discarding_undecodable();

/// Password with which the sessions of one credential version have logged in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SessionPassword {
    version: u64,
    /// Start of the slow hash, too short to confirm a guess; `None` if sessions have logged in with
    /// several passwords.
    fingerprint: Option<[u8; 2]>,
    renewals: RenewalBudget,
    written: Timestamp,
}

/// Result of ending the sessions of an account's old password.
pub(super) struct Renewal {
    pub(super) record: Box<AccountRecord>,
    /// Key and hash of the new password under its new version; `None` if hashing was overloaded.
    pub(super) password: Option<(CheckKey, SlowHash)>,
}

impl LdapLogins {
    /// Ends the account's sessions if they have logged in with another password than the one that
    /// LDAP has just accepted. After an error, the next accepted bind tries again. `is_new` is true
    /// if the last good password shows the change, which a missing or equal fingerprint would hide.
    pub(super) async fn renew_if_changed(
        &self,
        check: &LdapCheck,
        hash: SlowHash,
        is_new: bool,
        hashing: &BlockingPool,
    ) -> Result<Option<Renewal>, StoreError> {
        let (account, version, now) = (check.key.account, check.key.version, (self.clock)());
        let stored = SESSION_PASSWORDS.read(&*self.tables, &session_key(account)).await?;
        // The sessions of other versions have ended.
        let stored = stored.value.filter(|row| row.version == version);
        let mut row = SessionPassword {
            version,
            fingerprint: Some(fingerprint(hash)),
            renewals: stored.map(|row| row.renewals).unwrap_or_default(),
            written: now,
        };
        if is_new || stored.is_some_and(|stored| stored.fingerprint != row.fingerprint) {
            if row.renewals.try_spend(now) {
                return self.renew(check, row, hashing).await;
            }
            // No password matches, so the first bind that the budget allows ends the sessions.
            row.fingerprint = None;
        }
        let is_current = |stored: SessionPassword| {
            stored.fingerprint == row.fingerprint && now.distance(stored.written) < REWRITTEN_AFTER
        };
        if !stored.is_some_and(is_current) {
            self.store_session_password(account, &row).await;
        }
        Ok(None)
    }

    async fn renew(
        &self,
        check: &LdapCheck,
        mut row: SessionPassword,
        hashing: &BlockingPool,
    ) -> Result<Option<Renewal>, StoreError> {
        let (account, known) = (check.key.account, &check.credential);
        let renewed = renew_password(&*self.directory, account, known, known.verifier.clone());
        let Some(record) = renewed.await? else {
            return Ok(None);
        };
        // The salt depends on the version.
        let mut renewed = check.clone();
        renewed.key.version = record.credentials_version;
        let hash = self.slow_hash(&renewed, hashing).await;
        if let Some(hash) = hash {
            (row.version, row.fingerprint) = (renewed.key.version, Some(fingerprint(hash)));
            self.store_session_password(account, &row).await;
        }
        let password = hash.map(|hash| (renewed.key, hash));
        Ok(Some(Renewal { record, password }))
    }

    async fn store_session_password(&self, account: AccountId, row: &SessionPassword) {
        let expires = Some(row.written.saturating_add(KEPT_FOR));
        let put = SESSION_PASSWORDS.put(&session_key(account), row, expires);
        if let Err(error) = put.apply(&*self.tables).await {
            tracing::warn!(%error, "cannot store the fingerprint of an LDAP password");
        }
    }
}

pub(super) fn session_key(account: AccountId) -> Vec<u8> {
    [row_key(account).as_slice(), b"s"].concat()
}

fn fingerprint(hash: SlowHash) -> [u8; 2] {
    [hash[0], hash[1]]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_format_is_stable() {
        let mut row = SessionPassword {
            version: 3,
            fingerprint: Some([7, 8]),
            renewals: RenewalBudget::default(),
            written: Timestamp(2),
        };
        assert!(row.renewals.try_spend(Timestamp(1)));
        assert_eq!(SESSION_PASSWORDS.encode(&row), [0, 3, 1, 7, 8, 0, 1, 4]);
    }
}
