//! Verified passwords from another server that wait for their native hash.
//!
//! While the hashing pool is busy, a login does not queue a second time to convert its password. It
//! leaves the password here, where later logins find it until the conversion is stored. If the node
//! stops first, the next login checks the inherited password again.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use futures::future::BoxFuture;
use mailrook_sasl::{Password, PasswordCache};
use mailrook_store_api::{
    AccountDirectory,
    meta::{AccountRecord, Credential},
};
use mailrook_types::AccountId;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::{LoginServices, inherited_login::InheritedLogin};

/// Maximum number of passwords that wait for their conversion. Others are converted at a later login.
const PENDING_MAX: usize = 10_000;

/// Conversions of this node; at most one per account.
#[derive(Default)]
pub(crate) struct PendingConversions {
    by_account: Mutex<BTreeMap<AccountId, Arc<Conversion>>>,
    added: Notify,
}

/// Password that has been verified against `known`, a credential of `record`.
pub(crate) struct Conversion {
    pub(crate) record: AccountRecord,
    pub(crate) known: Credential,
    pub(crate) password: Password,
    pub(crate) client: Option<IpAddr>,
}

impl PendingConversions {
    pub(crate) fn add(&self, conversion: Conversion) {
        let mut pending = self.by_account.lock();
        pending.remove(&conversion.record.id);
        if pending.len() < PENDING_MAX {
            pending.insert(conversion.record.id, Arc::new(conversion));
            self.added.notify_one();
        }
    }

    /// Compares `password` with the one that has been verified against exactly this credential, if any.
    pub(crate) fn matches(
        &self,
        account: AccountId,
        known: &Credential,
        password: &Password,
        cache: &PasswordCache,
    ) -> Option<bool> {
        // Comparing keyed digests leaks nothing through timing.
        let digest = |password: &Password| cache.fingerprint(password.as_sent());
        let pending = self.by_account.lock().get(&account).cloned()?;
        (pending.known == *known).then(|| digest(&pending.password) == digest(password))
    }

    /// Converts the pending passwords, one at a time.
    pub(crate) async fn convert_all(
        &self,
        logins: &LoginServices,
        directory: &dyn AccountDirectory,
    ) {
        while let Some(next) = self.first() {
            let login =
                InheritedLogin { password: &next.password, client: next.client, logins, directory };
            login.replace_verifier(&next.record, &next.known).await;
            self.by_account.lock().remove(&next.record.id);
        }
    }

    fn first(&self) -> Option<Arc<Conversion>> {
        self.by_account.lock().values().next().cloned()
    }
}

/// Stores the native hashes of the passwords that logins have left unconverted. Never returns.
pub fn convert_passwords<'a>(
    logins: &'a LoginServices,
    directory: &'a dyn AccountDirectory,
) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        let conversions = &logins.foreign_passwords.conversions;
        loop {
            conversions.convert_all(logins, directory).await;
            conversions.added.notified().await;
        }
    })
}
