//! Mailrook: a mail cluster in one program.
//!
//! The `mailrook` binary, which wires the other crates together: `server` starts the configured
//! roles, `cli` is the command line, which talks to a running server through the admin API, and
//! `dev` runs a throwaway server.
//!
//! *Architecture Invariant:* this crate contains no mail logic. It decides which components run,
//! with which settings and as which user; the other crates do the work.

mod allocator;
mod cli;
mod dev;
mod logging;
mod process;
mod serve;
mod server;
mod tls;

use std::process::ExitCode;

/// Global allocator. jemalloc keeps memory use low with many sessions, and returns the memory used
/// for password hashing to the system.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    if let Some(code) = mailrook_extract::run_if_child() {
        return code;
    }
    if !cli::is_remote_sendmail()
        && let Some(code) = mailrook_sendmail::run_by_name(std::env::args_os(), cli::mailq::run)
    {
        return code;
    }
    match cli::parse() {
        Ok(command) => cli::run(command),
        Err(code) => code,
    }
}
