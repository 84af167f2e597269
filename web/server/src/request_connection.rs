//! Connection state that request handlers need.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures::future::BoxFuture;
use mailrook_auth::RequestUser;
use mailrook_net::{ConnectionPermit, PeerAddress, SessionEndSignal, SessionRegistration, Stream};
use parking_lot::Mutex;

/// Protocol that takes over a connection after a response with status 101.
pub(crate) type UpgradeHandler =
    Box<dyn FnOnce(UpgradedConnection) -> BoxFuture<'static, ()> + Send>;

/// Connection that has been upgraded from HTTP to another protocol.
pub(crate) struct UpgradedConnection {
    pub(crate) stream: Stream,
    /// Bytes that the client has sent after its request.
    pub(crate) read_ahead: Bytes,
    pub(crate) connection: RequestConnection,
}

/// Connection on which a request arrived. Requests in tests may have none.
#[derive(Clone, Default)]
pub(crate) struct RequestConnection(Option<Arc<ConnectionState>>);

struct ConnectionState {
    /// Entry in the list of sessions.
    registration: SessionRegistration,
    /// Permit that counts against the connection limits.
    permit: ConnectionPermit,
    /// Permit of the current request, if it came through a reverse proxy.
    request_permit: Mutex<Weak<ConnectionPermit>>,
    end: SessionEndSignal,
    upgrade: Mutex<Option<UpgradeHandler>>,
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
            request_permit: Mutex::default(),
            end,
            upgrade: Mutex::default(),
        })))
    }

    /// Records the client of a request that came through a reverse proxy.
    pub(crate) fn set_forwarded_client(&self, client: PeerAddress, permit: &Arc<ConnectionPermit>) {
        if let Some(state) = &self.0 {
            state.registration.set_forwarded_client(client);
            *state.request_permit.lock() = Arc::downgrade(permit);
        }
    }

    /// Records the user of the latest request, under whose name the connection is listed.
    pub(crate) fn set_user(&self, user: &RequestUser) {
        if let Some(state) = &self.0 {
            let name = user.address.to_string();
            state.registration.set_user(&name, Some(user.account));
            state.permit.mark_logged_in();
            if let Some(permit) = state.request_permit.lock().upgrade() {
                permit.mark_logged_in();
            }
        }
    }

    /// Sets the protocol that follows the current response. It runs in the connection's own task,
    /// so it stays in the list of sessions, and a drain waits for it.
    pub(crate) fn upgrade(&self, handler: UpgradeHandler) {
        if let Some(state) = &self.0 {
            *state.upgrade.lock() = Some(handler);
        }
    }

    /// Returns the protocol that a request has switched to, if any.
    pub(crate) fn take_upgrade(&self) -> Option<UpgradeHandler> {
        self.0.as_ref()?.upgrade.lock().take()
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
