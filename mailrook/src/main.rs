//! The `mailrook` binary.

use std::process::ExitCode;

use mailrook::cli;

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
