//! Background jobs of a running server. Periodic maintenance of the cluster's data is in
//! [`housekeeping`]; an optional feature starts its jobs where it is set up.

use std::{sync::Arc, time::Duration};

use mailrook_admin_server::RequestHandler;
use mailrook_auth::LoginThrottleSync;
use mailrook_health::{log_expiring_certificates, probe_shards};
use mailrook_sendmail::SpoolPickup;
use mailrook_supervisor::Supervisor;
use mailrook_types::NodeRole;
use murder_proxy_sessions::{follow_client_drain, share_ticket_keys};
use tokio::time::sleep;

use super::{
    RunningServer, accept::MailPort, clock, file_watch, formation, health, housekeeping, recovery,
    services::Services, shared_limits, site_settings,
};

/// Interval between checks for certificates that were not renewed. A reload checks them as well.
const CERTIFICATE_CHECK_INTERVAL: Duration = Duration::from_secs(86_400);

/// Starts the jobs that this node's roles and mail ports need.
pub(super) fn start(
    jobs: &mut Supervisor,
    running: &Arc<RunningServer>,
    services: &Services,
    admin: &RequestHandler,
    ports: &[MailPort],
) {
    let client = &services.store.client;
    shared_limits::share(running, ports, client, jobs);
    housekeeping::start(jobs, running, client, admin);
    clock::start(jobs, running);
    health::start_monitoring(jobs, running, services.store.local());
    start_store_jobs(jobs, running, services);
    formation::start_jobs(jobs, &services.store, &running.scrub, services.recorder.audit_log());
    let context = (Arc::clone(&services.store.recovery), client.clone());
    jobs.spawn("recovery", context, |(agent, client)| Box::pin(agent.follow_up(client)));
    if services.store.cluster.is_some() {
        let merger = recovery::merger(&running.config.read());
        let context = (Arc::clone(&services.store.recovery), client.clone(), merger);
        jobs.spawn("pair-return", context, |(agent, client, merger)| {
            Box::pin(agent.follow_pair(client, merger))
        });
    }
    start_tls_jobs(jobs, running);
    jobs.spawn("file-watch", Arc::clone(running), |running| Box::pin(file_watch::run(running)));
    let context = (Arc::clone(running), Arc::clone(&services.directory));
    jobs.spawn("site-settings", context, |(running, directory)| {
        Box::pin(site_settings::follow(running, &**directory))
    });
    start_login_jobs(jobs, services);
    if let Some(standby) = running.spf_standby.clone() {
        let context = (standby, Arc::clone(running));
        jobs.spawn("spf-standby", context, |(standby, running)| Box::pin(standby.run(running)));
    }
    if running.config.read().has_role(NodeRole::Front) {
        start_spool_pickup(jobs, running, services);
    }
    // A node without mail ports, such as a witness, need not reach the back ends.
    if !ports.is_empty() {
        start_backend_jobs(jobs, running, services);
    }
}

fn start_store_jobs(jobs: &mut Supervisor, running: &Arc<RunningServer>, services: &Services) {
    let store = &services.store;
    if let Some(words) = &store.words {
        words.start_jobs(jobs);
    }
    jobs.spawn_graceful("backup-schedule", Arc::clone(&running.backups), |backups, shutdown| {
        Arc::clone(backups).run_schedule(shutdown)
    });
    jobs.spawn_graceful("cold-tier", Arc::clone(&running.cold), |cold, shutdown| {
        Arc::clone(cold).run(shutdown)
    });
    let context = (Arc::clone(&running.scrub), store.local());
    jobs.spawn_graceful("scrub", context, |(scrub, local), shutdown| {
        Arc::clone(scrub).run(local.clone(), shutdown)
    });
    let context = (store.local(), Arc::clone(&running.unreached_shard));
    jobs.spawn_graceful("shard-probe", context, |(local, failure), shutdown| {
        Box::pin(probe_shards(local.clone(), Arc::clone(failure), shutdown))
    });
    if store.cluster.is_some() {
        let context = (Arc::clone(running), Arc::clone(&services.directory), store.node.node_id());
        jobs.spawn_graceful("client-drain", context, |(running, directory, node), shutdown| {
            Box::pin(follow_client_drain(
                Arc::clone(&running.client_drain),
                Arc::clone(running.acceptors.mail_access_server.registry()),
                Arc::clone(directory),
                *node,
                shutdown,
            ))
        });
    }
}

fn start_tls_jobs(jobs: &mut Supervisor, running: &Arc<RunningServer>) {
    jobs.spawn("certificate-expiry", Arc::clone(running), |running| {
        Box::pin(async move {
            loop {
                log_expiring_certificates(&running.expiries());
                sleep(CERTIFICATE_CHECK_INTERVAL).await;
            }
        })
    });
    if let Some(tls) = &running.tls {
        let context = (tls.ticket_keys().clone(), running.sessions.peers.clone());
        jobs.spawn_graceful("tls-ticket-keys", context, |(keys, peers), shutdown| {
            Box::pin(share_ticket_keys(keys.clone(), peers.clone(), shutdown))
        });
    }
}

fn start_login_jobs(jobs: &mut Supervisor, services: &Services) {
    let context = || (services.logins.clone(), Arc::clone(&services.tables));
    jobs.spawn("app-password-uses", context(), |(logins, tables)| {
        Box::pin(Arc::clone(&logins.app_password_uses).run(Arc::clone(tables)))
    });
    jobs.spawn_graceful("login-history", context(), |(logins, tables), shutdown| {
        Arc::clone(&logins.history).run(Arc::clone(tables), shutdown)
    });
    jobs.spawn("failed-login-sync", context(), |(logins, tables)| {
        LoginThrottleSync::new(Arc::clone(&logins.throttle), Arc::clone(tables)).run()
    });
}

fn start_spool_pickup(jobs: &mut Supervisor, running: &Arc<RunningServer>, services: &Services) {
    let context = (Arc::clone(running), Arc::clone(&services.directory));
    jobs.spawn_graceful("spool-pickup", context, |(running, directory), shutdown| {
        let server = Arc::clone(running);
        let pickup = SpoolPickup::new(
            &running.config.read(),
            move || server.acceptors.front(),
            Arc::clone(directory),
            Arc::clone(&running.spool_health),
            &shutdown,
        );
        pickup.run()
    });
}

fn start_backend_jobs(jobs: &mut Supervisor, running: &Arc<RunningServer>, services: &Services) {
    let hostname = running.config.read().hostname.clone();
    let context = (Arc::clone(&services.backends), Arc::clone(&services.directory), hostname);
    jobs.spawn("backend-probe", context, |(backends, directory, hostname)| {
        backends.watch(&**directory, hostname)
    });
    jobs.spawn_graceful("migrations", Arc::clone(&running.migrations), |migrations, shutdown| {
        Arc::clone(migrations).run(shutdown)
    });
}
