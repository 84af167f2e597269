//! Lease that lets one restore at a time add mail, as held by a command.
//!
//! Two restores would both find a message missing, and add it twice. The lease of a killed command
//! lasts a minute, so its holder is named by machine and process: the next command on that machine
//! can see that the process is gone.

use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::Path,
    process,
    sync::{
        Arc,
        mpsc::{self, RecvTimeoutError},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use mailrook_admin_api::{AdminCall, RESTORE_WRITE_WINDOW, restore_calls};
use mailrook_admin_cli::Context;
use mailrook_admin_host::RestoreMonitor;
use tokio::time::Instant;

use super::{
    admin_connection::AdminConnection,
    error::{RestoreError, failed},
    live_directory::site_subject,
};

/// Interval between renewals, and between attempts to take the lease. It also lets the last write
/// of a killed command end.
const INTERVAL: Duration = Duration::from_secs(1);

/// Lease that is renewed until it is dropped.
pub struct RestoreLease {
    monitor: Arc<RestoreMonitor>,
    /// Thread that renews the lease until the sender is dropped, and then releases it.
    renewal: Option<(mpsc::Sender<()>, JoinHandle<()>)>,
    /// True if another running restore had the lease first.
    pub has_waited: bool,
}

impl RestoreLease {
    /// Waits for the lease, and tells `warn` if that takes time.
    pub fn acquire(
        server: &AdminConnection,
        warn: &dyn Fn(&str),
    ) -> Result<RestoreLease, RestoreError> {
        let machine = match machine_id() {
            Some(id) => id,
            None => format!("{:016x}", getrandom::u64().map_err(failed)?),
        };
        let (own, mut has_waited) = (format!("{machine}-{}", process::id()), false);
        loop {
            let began = Instant::now();
            match server.send(update(&own, false))? {
                Some(holder) if holder == own => {
                    return Ok(RestoreLease::hold(server.clone(), own, began, has_waited));
                }
                Some(holder) if has_exited(&holder, &machine) => {
                    server.send(update(&holder, true))?;
                }
                _ if has_waited => {}
                _ => {
                    warn("waiting for another restore to end, or for a minute if it was killed");
                    has_waited = true;
                }
            }
            thread::sleep(INTERVAL);
        }
    }

    /// Like [`RestoreLease::acquire`], but warns on the terminal. A dry run takes no lease.
    pub(super) fn for_command(
        server: &AdminConnection,
        context: &Context,
        dry_run: bool,
    ) -> Result<Option<RestoreLease>, RestoreError> {
        (!dry_run)
            .then(|| RestoreLease::acquire(server, &|text| context.output.warn(text)))
            .transpose()
    }

    /// Tells whether a write may begin.
    pub fn monitor(&self) -> &RestoreMonitor {
        &self.monitor
    }

    fn hold(
        server: AdminConnection,
        own: String,
        began: Instant,
        has_waited: bool,
    ) -> RestoreLease {
        let monitor = Arc::new(RestoreMonitor::new("", Some(began + RESTORE_WRITE_WINDOW)));
        let ((stop, stopped), shared) = (mpsc::channel(), Arc::clone(&monitor));
        let thread = thread::spawn(move || {
            while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let began = Instant::now();
                match server.send(update(&own, false)) {
                    // After a lapse, another restore may have added what this one found missing.
                    Ok(holder) if holder.as_ref() == Some(&own) && shared.holds_lease() => {
                        shared.set_deadline(Some(began + RESTORE_WRITE_WINDOW));
                    }
                    Ok(_) => shared.set_deadline(None),
                    // The deadline passes unless a later renewal succeeds.
                    Err(_) => {}
                }
            }
            // After an error, the lease expires.
            let _ = server.send(update(&own, true));
        });
        RestoreLease { monitor, renewal: Some((stop, thread)), has_waited }
    }
}

impl Drop for RestoreLease {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.renewal.take() {
            drop(stop);
            let _ = thread.join();
        }
    }
}

fn update(holder: &str, release: bool) -> AdminCall<Option<String>> {
    restore_calls::lease(site_subject(), holder.to_owned(), release)
}

/// Identifies the processes that this one is sure to see: those of its user, boot and namespace.
fn machine_id() -> Option<String> {
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let namespace = fs::read_link("/proc/self/ns/pid").ok()?;
    let user = fs::metadata("/proc/self").ok()?.uid();
    let digest = blake3::hash(format!("{boot} {} {user}", namespace.display()).as_bytes());
    Some(digest.to_hex()[..16].to_owned())
}

fn has_exited(holder: &str, machine: &str) -> bool {
    holder.split_once('-').is_some_and(|(other, process)| {
        other == machine && !Path::new("/proc").join(process).exists()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_dead_process_of_this_machine_loses_its_lease_early() {
        assert!(has_exited(&format!("here-{}", u32::MAX), "here"));
        assert!(!has_exited(&format!("here-{}", process::id()), "here"));
        assert!(!has_exited(&format!("there-{}", u32::MAX), "here"));
        assert!(!has_exited("0123456789abcdef", "here"));
    }
}
