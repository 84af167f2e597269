//! Connection of a request, as far as handlers have to know it.

use std::sync::Arc;

use mailrook_auth::RequestUser;
use mailrook_net::{ConnectionPermit, SessionEndSignal, SessionRegistration};

/// Connection of a request. Tests may have none.
#[derive(Clone, Default)]
pub(crate) struct RequestConnection(Option<Arc<ConnectionState>>);

struct ConnectionState {
    /// Entry in the list of sessions.
    registration: SessionRegistration,
    /// Count of the connection.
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

    /// Records the user of the latest request: the connection may live on, and is listed under that name.
    pub(crate) fn set_user(&self, user: &RequestUser) {
        if let Some(state) = &self.0 {
            let name = user.address.to_string();
            state.registration.set_user(&name, Some(user.account));
            state.permit.mark_logged_in();
        }
    }

    /// Waits until the connection has to end, because the process stops, the node is emptied, or an administrator wants
    /// it.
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
