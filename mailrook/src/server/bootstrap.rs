//! First step of startup: binds the ports, drops root, and serves administrators and health probes,
//! all before the store is open.

use std::sync::Arc;

use mailrook_admin_server::{AdminEntryPoint, AdminListener, StartupHost, admin_router};
use mailrook_health::CrashRecord;
use mailrook_net::privileges::{self as privileges, UnixIdentity};
use mailrook_net::{ShutdownSignal, TlsAcceptor};
use mailrook_sendmail::make_spool;
use mailrook_supervisor::Supervisor;
use mailrook_types::NodeRole;
use mailrook_web::HealthSource;
use mailrook_web::assets::console_router;
use tracing::{info, warn};

use super::{
    StartError, StartOptions,
    accept::{self, MailPort},
    early_listeners::EarlyListeners,
    listen::{self, ListeningSocket},
    recovery,
    startup_status::{ProbeTarget, StartupStatus},
};
use crate::tls;

/// Parts of a server that work without the store.
pub(super) struct Bootstrap {
    pub tls: Option<TlsAcceptor>,
    pub crash_record: CrashRecord,
    /// Ports that are bound, but not served yet.
    pub mail_ports: Vec<MailPort>,
    pub listeners: Arc<EarlyListeners>,
    /// Signal of an administrator's request to stop.
    pub stop_requested: ShutdownSignal,
    pub status: Arc<StartupStatus>,
    pub admin_entry: Arc<AdminEntryPoint>,
    pub probe_target: Arc<ProbeTarget>,
}

impl Bootstrap {
    /// Binds all ports, and starts serving the admin API and the health probes.
    pub fn start(options: &StartOptions, jobs: &mut Supervisor) -> Result<Bootstrap, StartError> {
        let config = &options.config;
        let PrivilegedResources { tls, sockets, admin_listener } = open_and_drop_root(options)?;
        let (ports, listening) = accept::count_all(config, sockets);
        let (listeners, stop_requested) = EarlyListeners::new(config.hostname.clone(), listening);
        let status =
            StartupStatus::new(Arc::clone(&listeners), recovery::agent(options, &listeners));
        let admin_entry = AdminEntryPoint::new(Arc::clone(&status) as Arc<dyn StartupHost>);
        let probe_target = ProbeTarget::new(Arc::clone(&status));

        let router = admin_router(Arc::clone(&admin_entry), console_router());
        if let Some(tls) = &tls {
            accept::serve_console(config, tls, &router, ports.console, jobs);
        }
        // Its own count, so that a flood on the TLS port does not lock out local clients.
        let loopback_limiter = accept::limiter(config, listen::CONSOLE);
        let serving = admin_listener.serve(router, loopback_limiter, jobs.shutdown());
        jobs.spawn_once("admin", serving);
        let health = Arc::clone(&probe_target) as Arc<dyn HealthSource>;
        accept::serve_http(config, &health, ports.http, jobs);
        // Before the store opens, because replaying its log may be what kills the process.
        let crash_record = CrashRecord::open(&config.data_dir);
        // Not a job, which a shutdown would wait for. It has no effect once the record is closed.
        tokio::spawn(crash_record.forget_when_stable());
        Ok(Bootstrap {
            tls,
            crash_record,
            mail_ports: ports.mail,
            listeners,
            stop_requested,
            status,
            admin_entry,
            probe_target,
        })
    }
}

/// Resources that must be opened before root is dropped.
struct PrivilegedResources {
    tls: Option<TlsAcceptor>,
    sockets: Vec<ListeningSocket>,
    admin_listener: AdminListener,
}

/// Reads the certificates, binds all ports, and drops root privileges.
fn open_and_drop_root(options: &StartOptions) -> Result<PrivilegedResources, StartError> {
    let StartOptions { config, keep_root, restart, .. } = options;
    let identity = if *keep_root { None } else { UnixIdentity::find(config.user.as_deref())? };
    let unkept = |error| format!("cannot keep the ports open for a restart: {error}");
    let (tls, sockets) = match restart.resume().map_err(unkept)? {
        Some(kept) => kept,
        None => {
            let tls = tls::acceptor(config).map_err(|error| error.to_string())?;
            (tls, listen::bind_all(config, identity.as_ref())?)
        }
    };
    restart.keep(tls.clone(), &sockets).map_err(unkept)?;
    let at_fault =
        |error| format!("cannot create the data directory {}: {error}", config.data_dir.display());
    privileges::make_data_dir(&config.data_dir, identity.as_ref()).map_err(at_fault)?;
    if config.has_role(NodeRole::Front) {
        let user = identity.as_ref().map(UnixIdentity::name);
        make_spool(&config.local.spool, user);
    }
    if let Some(identity) = &identity {
        identity.assume()?;
        info!(user = identity.name(), "dropped root privileges");
        if tls.is_some()
            && let Err(error) = tls::load(config)
        {
            warn!(%error, "the certificate was loaded as root, but the server's user cannot read it: a reload will fail");
        }
    }
    privileges::check_data_dir(&config.data_dir)?;
    let admin_listener = AdminListener::open(&config.admin.socket, &config.admin.listen)
        .map_err(|error| error.to_string())?;
    for address in admin_listener.tcp_addresses() {
        info!(%address, "listening for admin commands with token authentication");
    }
    Ok(PrivilegedResources { tls, sockets, admin_listener })
}
