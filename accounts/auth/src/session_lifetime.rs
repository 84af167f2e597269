//! Lifetimes of webmail sessions, with and without "Stay signed in".

use std::time::Duration;

use mailrook_config::LoginConfig;
use mailrook_store_api::StoreError;

use crate::{BrowserLogins, RequestUser};

/// Start of a temporary session's device name. It is part of the stored format.
const TEMPORARY_MARK: &str = "Temporary: ";

/// The user's choice of "Stay signed in".
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionKind {
    /// Outlives the browser. Every request extends it.
    Persistent,
    /// Ends with the browser. Only [`BrowserLogins::record_activity`] extends it, because an
    /// unattended page also makes requests.
    Temporary,
}

/// Idle state of a browser session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionLifetime {
    /// Kind of the session.
    pub kind: SessionKind,
    /// Time since the last recorded activity.
    pub idle: Duration,
    /// Idle time at which the session ends.
    pub idle_timeout: Duration,
}

impl SessionKind {
    /// Returns the device name with which a login starts a session of this kind.
    pub fn device(self, user_agent: &str) -> String {
        let name = user_agent.trim_start_matches(TEMPORARY_MARK);
        match self {
            SessionKind::Persistent => name.to_owned(),
            SessionKind::Temporary => format!("{TEMPORARY_MARK}{name}"),
        }
    }

    pub(crate) fn of_device(device: &str) -> SessionKind {
        match device.starts_with(TEMPORARY_MARK) {
            true => SessionKind::Temporary,
            false => SessionKind::Persistent,
        }
    }

    pub(crate) fn idle_timeout(self, config: &LoginConfig) -> Duration {
        match self {
            SessionKind::Persistent => config.webmail_stay_signed_in.0,
            SessionKind::Temporary => config.webmail_idle_timeout.0,
        }
    }
}

impl BrowserLogins {
    /// Returns the idle state of the request's browser session, if it has one.
    ///
    /// # Errors
    /// Fails if the store is unavailable.
    pub async fn session_lifetime(
        &self,
        user: &RequestUser,
    ) -> Result<Option<SessionLifetime>, StoreError> {
        let Some(id) = user.session else {
            return Ok(None);
        };
        self.sessions.lifetime(&*self.tables, (user.account, id)).await
    }

    /// Restarts the idle time of the request's browser session, and optionally changes its kind.
    /// Returns false if the session has ended.
    ///
    /// # Errors
    /// Fails if the store is unavailable.
    pub async fn record_activity(
        &self,
        user: &RequestUser,
        new_kind: Option<SessionKind>,
    ) -> Result<bool, StoreError> {
        let Some(id) = user.session else {
            return Ok(false);
        };
        self.sessions.renew(&*self.tables, (user.account, id), new_kind).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        BrowserLogin,
        browser_sessions::add_idle_time,
        browser_tests::{Front, cluster},
    };

    const MINUTE: Duration = Duration::from_secs(60);

    async fn sign_in(front: &Front, kind: SessionKind) -> RequestUser {
        let device = kind.device("Firefox");
        let form = BrowserLogin {
            username: "u@a.test",
            password: "secret",
            code: None,
            device: &device,
            address: None,
        };
        let cookie = front.logins.log_in(form).await.unwrap();
        front.logins.user_of_cookie(&cookie).await.unwrap()
    }

    async fn survives(front: &Front, user: &RequestUser, idle: Duration) -> bool {
        add_idle_time(&front.cluster, user, idle).await;
        !front.logins.is_revoked(user).await.unwrap()
    }

    #[tokio::test]
    async fn only_activity_extends_a_temporary_session() {
        let front = Front::new(&cluster().await);
        let user = sign_in(&front, SessionKind::Temporary).await;
        assert!(survives(&front, &user, 20 * MINUTE).await);
        assert!(front.logins.record_activity(&user, None).await.unwrap());
        assert!(survives(&front, &user, 20 * MINUTE).await);
        assert!(!survives(&front, &user, 20 * MINUTE).await);
        assert!(!front.logins.record_activity(&user, None).await.unwrap());
    }

    #[tokio::test]
    async fn any_request_extends_a_persistent_session() {
        let front = Front::new(&cluster().await);
        let user = sign_in(&front, SessionKind::Persistent).await;
        let day = 24 * 60 * MINUTE;
        assert!(survives(&front, &user, 20 * day).await);
        assert!(survives(&front, &user, 20 * day).await);
        assert!(!survives(&front, &user, 31 * day).await);
    }
}
