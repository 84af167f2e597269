//! `mailrook serve`: runs a server in the foreground until a signal or an administrator stops it.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use mailrook_config::{Config, ConfigSource};
use mailrook_control::FEATURE_LEVELS;
use mailrook_types::ProcessLocal;
use rustix::process::{getpid, kill_process};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tracing::{error, info};

use crate::{
    allocator,
    logging::{self, LogHandle},
    process,
    server::{Restart, Server, StartOptions},
};

/// Runs the server until it is stopped.
///
/// # Errors
/// Returns the reason why the server could not start.
pub fn run(source: ConfigSource, config: Config, keep_root: bool) -> Result<(), String> {
    let config_path = source.path();
    // A pipe cannot be read a second time.
    if config_path.is_file() || !config_path.exists() {
        allocator::fit_to_budget(config.memory.budget_bytes())?;
    }
    let log = logging::start(config.log.level, config.log.format)?;
    run_with_log(source, config, keep_root, &log)
}

/// Like [`run`], in a process whose allocator and logger are set up.
///
/// # Errors
/// Returns the reason why the server could not start.
pub fn run_with_log(
    mut source: ConfigSource,
    mut config: Config,
    keep_root: bool,
    log: &LogHandle,
) -> Result<(), String> {
    let (restart, descriptors) = (Arc::<Restart>::default(), process::raise_descriptors());
    // The handlers outlast each runtime, so no signal is lost during a restart.
    let mut handlers = None;
    loop {
        let start = StartOptions {
            config: config.clone(),
            source: source.clone(),
            log: log.clone(),
            keep_root,
            // Faults are injected only in throwaway servers.
            plant: if keep_root { crate::dev::planted()? } else { None },
            levels: if keep_root { crate::dev::levels()? } else { FEATURE_LEVELS },
            restart: Arc::clone(&restart),
        };
        let runtime = runtime()?;
        let served = runtime.block_on(async {
            let signals = handlers.take().map_or_else(SignalHandlers::take, Ok);
            let signals = handlers.insert(signals.map_err(|error| error.to_string())?);
            let server = signals.or_started(Server::start(start)).await?;
            info!(version = env!("CARGO_PKG_VERSION"), open_files_max = descriptors, "ready");
            process::notify_systemd("READY=1");
            signals.until_stopped(&server).await;
            match restart.is_requested() {
                true => announce_reload(),
                false => process::notify_systemd("STOPPING=1"),
            }
            server.stop().await;
            Ok(())
        });
        runtime.shutdown_timeout(BLOCKED_THREADS_TIMEOUT);
        if !restart.is_requested() {
            kill_after(EXIT_TIMEOUT);
            return served;
        }
        RESTARTS.fetch_add(1, Ordering::AcqRel);
        info!("restarting to apply the recovery");
        // A file that only root can read has not been reloaded either.
        if let Ok(current) = ConfigSource::load(source.path())
            && let Ok((local, _)) = current.local_config()
        {
            (source, config) = (current, local);
        }
    }
}

/// Number of restarts within this process.
static RESTARTS: ProcessLocal<AtomicU32> = ProcessLocal::new(AtomicU32::default);

/// Time to wait for blocked threads at exit, after the store is closed. A hung backup repository
/// can block a thread for minutes.
const BLOCKED_THREADS_TIMEOUT: Duration = Duration::from_secs(5);

/// Time for a shutdown beyond the draining of connections. It exceeds the sum of the timeouts of
/// its steps, and by default ends before systemd's `TimeoutStopSec`.
const STOP_TIMEOUT: Duration = Duration::from_secs(90);

/// Time for the process to exit once it has nothing left to do but flush its log.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Minimum number of worker threads. A Raft group that applies a large batch occupies one thread,
/// and the other groups must keep running.
const WORKERS_MIN: usize = 2;

/// Creates a runtime with one thread per core, shared by sessions and Raft groups.
pub fn runtime() -> Result<tokio::runtime::Runtime, String> {
    let cores = std::thread::available_parallelism().map_or(WORKERS_MIN, usize::from);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(cores.max(WORKERS_MIN))
        .enable_all()
        .thread_name("mailrook")
        .build();
    runtime.map_err(|error| format!("cannot start the server's threads: {error}"))
}

/// The server's signal handlers. They are installed before anything else starts, because a signal's
/// default action would terminate the process immediately.
pub struct SignalHandlers {
    terminate: Signal,
    interrupt: Signal,
    hangup: Signal,
}

impl SignalHandlers {
    /// Installs the handlers, replacing the default action of terminating the process.
    pub fn take() -> io::Result<SignalHandlers> {
        Ok(SignalHandlers {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            hangup: signal(SignalKind::hangup())?,
        })
    }

    /// Starts a server, unless a signal stops the process first.
    pub async fn or_started<T>(
        &mut self,
        starting: impl Future<Output = Result<T, impl Into<String>>>,
    ) -> Result<T, String> {
        tokio::select! {
            started = starting => started.map_err(Into::into),
            _ = self.terminate.recv() => Err("stopped during startup".to_owned()),
            _ = self.interrupt.recv() => Err("stopped during startup".to_owned()),
        }
    }

    /// Waits for a stop signal, and reloads on SIGHUP.
    pub async fn until_stopped(&mut self, server: &Server) {
        loop {
            tokio::select! {
                _ = self.terminate.recv() => break,
                _ = self.interrupt.recv() => break,
                () = server.stop_asked() => break,
                _ = self.hangup.recv() => reload(server),
            }
        }
        info!("stopping");
        kill_after(server.drain_time() + STOP_TIMEOUT);
        // A second signal exits immediately; acknowledged mail is already on disk.
        let Ok(mut second) = SignalHandlers::take() else { return };
        tokio::spawn(async move {
            tokio::select! { _ = second.terminate.recv() => {}, _ = second.interrupt.recv() => {} }
            kill_after(EXIT_TIMEOUT);
            logging::flush();
            std::process::exit(1);
        });
    }
}

/// Kills this process if it has neither ended nor restarted after `timeout`. With a hung disk even `exit` would block,
/// because RocksDB joins its threads then. Acknowledged mail is already in the Raft log.
fn kill_after(timeout: Duration) {
    let restarts = RESTARTS.load(Ordering::Acquire);
    std::thread::spawn(move || {
        std::thread::sleep(timeout);
        if RESTARTS.load(Ordering::Acquire) != restarts {
            return;
        }
        error!("the shutdown timed out, and the process is being killed; check the disk");
        logging::flush();
        let _ = kill_process(getpid(), rustix::process::Signal::KILL);
        // The first process of a container cannot send itself SIGKILL.
        std::process::abort();
    });
}

fn announce_reload() {
    process::notify_systemd(&format!("RELOADING=1\nMONOTONIC_USEC={}", process::monotonic_us()));
}

fn reload(server: &Server) {
    announce_reload();
    if let Err(why) = server.running().reload() {
        error!(%why, "reload failed; nothing was changed");
    }
    process::notify_systemd("READY=1");
}
