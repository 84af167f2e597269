//! Final step of a login: registers the session under its account, then re-reads the account.
//!
//! A revocation must reach every session of the account, including a login that read the account
//! before the change and completes after it. The session is therefore registered first and the
//! account re-read afterwards: either the [`RevocationWatcher`](crate::RevocationWatcher) finds the
//! session, or the change is detected here.

use mailrook_directory::domain_controls::is_suspended;
use mailrook_net::SessionRegistration;
use mailrook_store_api::AccountDirectory;

use crate::{LoginFailure, LoginStep, login};

/// Registers the session of a successful login under its account. The login fails, and the session
/// becomes unauthenticated again, if the user has too many sessions, or if the account was disabled
/// or removed, had a password changed, or had its domain suspended since the exchange read it.
pub async fn confirm_login(
    step: LoginStep,
    registration: &SessionRegistration,
    directory: &dyn AccountDirectory,
) -> LoginStep {
    let LoginStep::Done(user) = step else {
        return step;
    };
    let known = &user.account.record;
    registration.set_user(&known.address.to_string(), Some(known.id));
    registration.set_password(user.password.as_ref().map(|password| password.name.as_str()));
    let master = user.master;
    registration.set_master(master.map(|master| (master.account, master.credentials_version)));
    registration.set_credentials_version(known.credentials_version);
    let reread = async {
        if let Some(master) = master
            && master.is_revoked(directory.account_by_id(master.account).await?.as_deref())
        {
            return Ok(None);
        }
        if is_suspended(directory, &known.address.domain).await? {
            return Ok(None);
        }
        directory.account_by_address(&known.address).await
    };
    let failure = match reread.await {
        Ok(Some(now))
            if now.enabled
                && now.id == known.id
                && now.credentials_version == known.credentials_version =>
        {
            if registration.count_for_user(known.id) {
                return LoginStep::Done(user);
            }
            tracing::info!(account = %known.address, "login refused: the user has too many sessions");
            LoginFailure::TooManySessions
        }
        // The password may well be correct; the next attempt goes to the new home.
        Ok(Some(now)) if now.home_epoch != known.home_epoch => LoginFailure::Unavailable,
        Ok(_) => {
            tracing::info!(account = %known.address, "login refused: the account was modified during the login");
            LoginFailure::Credentials
        }
        Err(error) => login::log_unavailable(&error),
    };
    registration.clear_user();
    LoginStep::Failed(failure)
}
