//! Lockouts by lesser roles. A lockout sets a password, which must not open a protected account.

use mailrook_admin_api::{AdminReply, AdminRequest, Secret};
use mailrook_types::Address;

use super::{ScopedHandler, reach::Reach};
use crate::{administrators::grants::random, request_handler::AdminResult};

impl ScopedHandler<'_> {
    /// Locks an intruder out. A protected account gets a password that nobody knows.
    pub(super) async fn lock_out(&self, address: Address, password: Secret) -> AdminResult {
        let reach = match self.protection(&address).await {
            Ok(Some(reach)) => reach,
            Ok(None) => {
                self.record_password(vec![address.clone()]).await?;
                return self.pass_on_lockout(address, password).await;
            }
            // The outage of another account's shard must not leave the intruder in.
            Err(_) => Reach::Unreadable,
        };
        let note = format!(
            "the new password was not set, because {address} {reach}: the account has a random \
             password until a site administrator sets one"
        );
        let password = Secret::new(hex::encode(random::<16>()?));
        let mut reply = self.pass_on_lockout(address, password).await?;
        if let AdminReply::Lockout { lockout } = &mut reply {
            lockout.password_randomized =
                lockout.account.passwords > 0 && lockout.account.ldap_id.is_none();
            lockout.failures.push(note);
        }
        Ok(reply)
    }

    /// Runs the lockout, and hides the names of API tokens, which only the site role may list.
    async fn pass_on_lockout(&self, address: Address, password: Secret) -> AdminResult {
        let request = AdminRequest::AccountLockout { address, password };
        let mut reply = self.pass_on(request).await?;
        if let AdminReply::Lockout { lockout } = &mut reply
            && !lockout.revoked_tokens.is_empty()
        {
            let count = std::mem::take(&mut lockout.revoked_tokens).len();
            lockout.turned_off.push(format!("API tokens ({count} revoked)"));
        }
        Ok(reply)
    }
}
