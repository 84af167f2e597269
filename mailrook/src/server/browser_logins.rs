//! Logins of users at the public site, revocation of open sessions, and the record of the last use of app passwords.

use std::sync::Arc;

use mailrook_auth::{AppPasswordUses, BrowserLogins, LoginServices, RevocationWatcher};
use mailrook_net::{SessionRegistry, ShutdownSignal};
use mailrook_store_api::{AccountDirectory, SharedTables};
use tokio::task::JoinSet;

/// Logins at the site of this node. Starts the task that ends revoked sessions of all protocols.
pub(super) fn start(
    logins: LoginServices,
    directory: Arc<dyn AccountDirectory>,
    tables: Arc<dyn SharedTables>,
    registry: &Arc<SessionRegistry>,
    shutdown: &ShutdownSignal,
    tasks: &mut JoinSet<()>,
) -> Arc<BrowserLogins> {
    let watcher = Arc::<RevocationWatcher>::default();
    let users = BrowserLogins::new(logins, Arc::clone(&directory), tables, Arc::clone(&watcher));
    let (registry, mut shutdown) = (Arc::clone(registry), shutdown.clone());
    tasks.spawn(async move {
        tokio::select! {
            () = watcher.run(&*directory, &registry) => {}
            () = shutdown.wait_for_request() => {}
        }
    });
    users
}

/// Writes the last use of app passwords until the server stops.
pub(super) async fn record_uses(
    uses: Arc<AppPasswordUses>,
    tables: Arc<dyn SharedTables>,
    mut shutdown: ShutdownSignal,
) {
    tokio::select! {
        () = uses.run(tables) => {}
        () = shutdown.wait_for_request() => {}
    }
}
