//! Browser logins, and revocation of open sessions.

use std::sync::Arc;

use mailrook_auth::{BrowserLogins, RevocationWatcher};
use mailrook_supervisor::Supervisor;

use super::{RunningServer, services::Services};

/// Sets up browser logins on this node, and starts the jobs that close revoked sessions of all
/// protocols and keep the offered SASL mechanisms up to date.
pub(super) fn start(
    running: &RunningServer,
    services: &Services,
    jobs: &mut Supervisor,
) -> Arc<BrowserLogins> {
    let watcher = Arc::<RevocationWatcher>::default();
    let directory = || Arc::clone(&services.directory);
    let registry = Arc::clone(running.acceptors.mail_access_server.registry());
    let context = (Arc::clone(&watcher), directory(), registry);
    jobs.spawn("session-revocation", context, |(watcher, directory, registry)| {
        watcher.run(&**directory, registry)
    });
    let context = (Arc::clone(&services.logins.foreign_passwords), directory());
    jobs.spawn("sasl-mechanisms", context, |(passwords, directory)| {
        Box::pin(passwords.watch(&**directory))
    });
    let context = (services.logins.clone(), directory());
    jobs.spawn("password-conversion", context, |(logins, directory)| {
        mailrook_auth::convert_passwords(logins, &**directory)
    });
    let tables = Arc::clone(&services.tables);
    BrowserLogins::new(services.logins.clone(), directory(), tables, watcher)
}
