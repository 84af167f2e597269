//! Connection state that request handlers need.

use std::sync::Arc;

use mailrook_auth::RequestUser;
use mailrook_net::{ConnectionPermit, SessionEndSignal, SessionRegistration};

/// Connection of a request. Tests may have none.
#[derive(Clone, Default)]
pub(crate) struct RequestConnection(Option<Arc<ConnectionState>>);

struct ConnectionState {
    /// Entry in the list of sessions.
    registration: SessionRegistration,
    /// Permit that counts against the connection limits.
    permit: ConnectionPermit,
    end: SessionEndSignal,
}

impl RequestConnection {
    pub(crate) fn new(
        registration: SessionRegistration,
        permit: ConnectionPermit,
        end: SessionEndSignal,
    ) -> RequestConnection {
        RequestConnection(Some(Arc::new(ConnectionState {
            registration,
            permit,
            end,
        })))
    }

    /// Records the user of the latest request, under whose name the connection is listed.
    pub(crate) fn set_user(&self, user: &RequestUser) {
        if let Some(state) = &self.0 {
            let name = user.address.to_string();
            state.registration.set_user(&name, Some(user.account));
            state.permit.mark_logged_in();
        }
    }

    /// Waits until the connection must close, because of a shutdown, a drain, or an administrator's
    /// request.
    pub(crate) async fn wait_for_end(self) {
        match self.0 {
            Some(state) => {
                let mut end = state.end.clone();
                drop(state);
                end.wait_for_request().await;
            }
            None => std::future::pending().await,
        }
    }
}
