//! Last step of a login: the session is registered under its account, and then the account is read once more.
//!
//! A revocation must reach all sessions of its account. An exchange that began earlier has read the account earlier,
//! too, and may end later. So the session is entered in the registry first, and the account read again after that:
//! either the [`RevocationWatcher`](crate::RevocationWatcher) finds the session, or the change is seen here.

use mailrook_net::SessionRegistration;
use mailrook_store_api::AccountDirectory;

use crate::{LoginFailure, LoginStep, login};

/// Registers the session of a successful login under its account. If the account was disabled or removed since the
/// exchange read it, or one of its passwords was changed, or its user has too many sessions, the login fails, and the
/// session belongs to nobody again.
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
    registration.set_password(
        user.password
            .as_ref()
            .map(|password| password.name.as_str()),
    );
    registration.set_credentials_version(known.credentials_version);
    let failure = match directory.account_by_address(&known.address).await {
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
        Ok(_) => {
            tracing::info!(account = %known.address, "login refused: the account was changed at the same time");
            LoginFailure::Credentials
        }
        Err(error) => login::log_unavailable(&error),
    };
    registration.clear_user();
    LoginStep::Failed(failure)
}
