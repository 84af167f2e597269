//! Browser logins, revocation of open sessions, and last-use tracking of app passwords.

use std::sync::Arc;

use mailrook_auth::{AppPasswordUses, BrowserLogins, LoginServices, RevocationWatcher};
use mailrook_net::{SessionRegistry, ShutdownSignal};
use mailrook_store_api::{AccountDirectory, SharedTables};
use tokio::task::JoinSet;

/// Sets up browser logins on this node, and starts the task that closes revoked sessions of all
/// protocols and keeps the offered SASL mechanisms up to date.
pub(super) fn start(
    logins: LoginServices,
    directory: Arc<dyn AccountDirectory>,
    tables: Arc<dyn SharedTables>,
    registry: &Arc<SessionRegistry>,
    shutdown: &ShutdownSignal,
    tasks: &mut JoinSet<()>,
) -> Arc<BrowserLogins> {
    let watcher = Arc::<RevocationWatcher>::default();
    let foreign_passwords = Arc::clone(&logins.foreign_passwords);
    let users = BrowserLogins::new(logins, Arc::clone(&directory), tables, Arc::clone(&watcher));
    let (registry, mut shutdown) = (Arc::clone(registry), shutdown.clone());
    tasks.spawn(async move {
        tokio::select! {
            () = watcher.run(&*directory, &registry) => {}
            () = foreign_passwords.watch(&*directory) => {}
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
