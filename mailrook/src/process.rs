//! Operating system interfaces: file descriptors, signals, and systemd notifications.

use std::{
    env, io,
    os::{
        linux::net::SocketAddrExt,
        unix::{
            ffi::OsStrExt,
            net::{SocketAddr, UnixDatagram},
        },
    },
};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Open file limit to request: enough for 20,000 connections per service, and the files of 64 Raft
/// groups.
const DESCRIPTORS_WANTED: u64 = 262_144;

/// Maximum number of descriptors that client connections leave to the store and to backups.
const DESCRIPTORS_RESERVED_MAX: u64 = 4_096;

/// Highest descriptor for a client connection. It leaves a quarter of a low limit on open files.
pub fn client_descriptor_max() -> i32 {
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    i32::try_from(limit - (limit / 4).min(DESCRIPTORS_RESERVED_MAX)).unwrap_or(i32::MAX)
}

/// Raises the limit on open files as far as permitted, and returns it.
pub fn raise_descriptors() -> u64 {
    let limit = getrlimit(Resource::Nofile);
    let wanted = limit.maximum.unwrap_or(u64::MAX).min(DESCRIPTORS_WANTED);
    if limit.current.is_none_or(|current| current >= wanted) {
        return limit.current.unwrap_or(u64::MAX);
    }
    match setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum: limit.maximum }) {
        Ok(()) => wanted,
        Err(_) => limit.current.unwrap_or(0),
    }
}

/// Sends SIGTERM to another process, which may already have exited.
pub fn terminate(pid: u32) {
    let pid = i32::try_from(pid).ok().and_then(rustix::process::Pid::from_raw);
    if let Some(pid) = pid {
        // An error means that the process is gone.
        let _ = rustix::process::kill_process(pid, rustix::process::Signal::TERM);
    }
}

/// Sends SIGTERM to this process when its standard input is closed.
pub fn end_with_stdin() {
    std::thread::spawn(|| {
        // A read error also counts as end of input.
        let _ = io::copy(&mut io::stdin().lock(), &mut io::sink());
        terminate(std::process::id());
    });
}

/// Notifies systemd of this process's state (sd_notify(3)), such as `READY=1` or `STOPPING=1`, if
/// systemd started it.
pub fn notify_systemd(state: &str) {
    // The server keeps running even if the notification fails.
    let _ = send(state);
}

fn send(state: &str) -> io::Result<()> {
    let Some(path) = env::var_os("NOTIFY_SOCKET") else {
        return Ok(());
    };
    let address = match path.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(&path)?,
    };
    UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &address)?;
    Ok(())
}

/// `MONOTONIC_USEC` for `RELOADING=1`: microseconds of the system's monotonic clock.
pub fn monotonic_us() -> i64 {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    now.tv_sec * 1_000_000 + now.tv_nsec / 1000
}

/// Resident memory of this process in bytes, from `/proc/self/statm`.
pub fn resident_bytes() -> Option<u64> {
    let pages = std::fs::read_to_string("/proc/self/statm").ok()?;
    let pages: u64 = pages.split(' ').nth(1)?.parse().ok()?;
    Some(pages * rustix::param::page_size() as u64)
}

/// Number of open files.
pub fn descriptors() -> Option<u64> {
    Some(std::fs::read_dir("/proc/self/fd").ok()?.count() as u64)
}
