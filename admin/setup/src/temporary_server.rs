//! Starts the server being set up, and waits until it is ready.

use std::{
    fs::{self, File},
    io::{self, Read as _, Seek as _, Write as _},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use mailrook_admin_api::{AdminClient, AdminClientError, AdminRequest};
use mailrook_admin_cli::CliError;
use rustix::{
    fs::{FlockOperation, MemfdFlags, flock, memfd_create},
    io::Errno,
};

use super::machine::UNIT;

/// Timeout for the server to become ready. A small machine creates its first store in a second or
/// two.
const READY_MAX: Duration = Duration::from_secs(120);

/// Interval between checks of the server's state.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Timeout for the server to stop, matching the unit's `TimeoutStopSec`.
const STOP_MAX: Duration = Duration::from_secs(120);

/// Number of log lines that are shown when a service does not start.
const JOURNAL_LINES: &str = "-n5";

/// True if a server responds on the admin socket.
pub async fn runs(socket: &Path) -> bool {
    // A server that is waiting for another node also counts as running.
    !matches!(
        AdminClient::new(socket).send(AdminRequest::status()).await,
        Err(AdminClientError::Unreachable { .. })
    )
}

/// A server that runs until this value is dropped.
///
/// The server inherits the lock on its log file. If setup is killed, the server exits shortly
/// afterwards, and the next setup waits for the lock.
pub struct TemporaryServer {
    child: Child,
    log: File,
    log_path: PathBuf,
}

/// Path of a temporary server's log.
fn log_of(config: &Path) -> PathBuf {
    config.with_extension("setup.log")
}

/// Opens the log, in memory if the configuration's directory is read-only.
fn open_log(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    options.read(true).write(true).create(true).truncate(false);
    match options.mode(0o600).open(path) {
        Ok(log) => Ok(log),
        Err(_) => Ok(memfd_create("setup.log", MemfdFlags::CLOEXEC)?.into()),
    }
}

/// Waits until an earlier setup run for this configuration, and its temporary server, have exited.
pub fn wait_for_former(config: &Path) -> Result<(), CliError> {
    match File::open(log_of(config)) {
        Ok(log) => lock(&log),
        // There was no earlier setup, or this user cannot read its log.
        Err(_) => Ok(()),
    }
}

fn lock(log: &File) -> Result<(), CliError> {
    let begun = Instant::now();
    while let Err(error) = flock(log, FlockOperation::NonBlockingLockExclusive) {
        if error != Errno::WOULDBLOCK {
            return Err(not_started(error.into()));
        }
        if begun.elapsed() > STOP_MAX {
            let text =
                "another `mailrook setup` is running for this configuration; wait for it to finish";
            return Err(CliError::Refused(text.to_owned()));
        }
        std::thread::sleep(LOOK_EVERY);
    }
    Ok(())
}

impl TemporaryServer {
    /// Starts the server. It exits when this process does, even if this process is killed.
    pub fn start(program: &Path, config: &Path) -> Result<TemporaryServer, CliError> {
        let log_path = log_of(config);
        let log = open_log(&log_path).map_err(not_started)?;
        lock(&log)?;
        log.set_len(0).map_err(not_started)?;
        let mut command = Command::new(program);
        command.arg("--config").arg(config);
        command.args(["serve", "--end-with-stdin"]);
        command.stdin(Stdio::piped()).stdout(Stdio::null());
        command.stderr(log.try_clone().map_err(not_started)?);
        let child = command.spawn().map_err(not_started)?;
        Ok(TemporaryServer { child, log, log_path })
    }

    /// Returns the reason why the server exited, if it has.
    fn failure(&mut self) -> Option<String> {
        let status = self.child.try_wait().ok()??;
        let mut log = Vec::new();
        let _ = self.log.rewind().and_then(|()| self.log.read_to_end(&mut log));
        let log = String::from_utf8_lossy(&log);
        let last = log.lines().rfind(|line| !line.trim().is_empty());
        let last = last.map(|line| line.trim_start_matches("mailrook: ").to_owned());
        Some(last.unwrap_or_else(|| status.to_string()))
    }

    /// Stops the server gracefully.
    pub fn stop(mut self) {
        drop(self.child.stdin.take());
        let begun = Instant::now();
        while let Ok(None) = self.child.try_wait() {
            if begun.elapsed() > STOP_MAX {
                return;
            }
            std::thread::sleep(LOOK_EVERY);
        }
    }
}

impl Drop for TemporaryServer {
    fn drop(&mut self) {
        // Killing is safe because acknowledged mail is on disk. An error means that the server has
        // already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
        // Any errors in the log have already been shown.
        let _ = fs::remove_file(&self.log_path);
    }
}

fn not_started(error: io::Error) -> CliError {
    CliError::Refused(format!("cannot start the server: {error}"))
}

/// Makes systemd start or restart the server.
pub fn start_service(restart: bool) -> Result<(), CliError> {
    systemctl(&["daemon-reload"])?;
    // After failed starts without a configuration, systemd may refuse another one.
    let _ = systemctl(&["reset-failed", UNIT]);
    systemctl(&["enable", UNIT])?;
    let verb = if restart { "restart" } else { "start" };
    systemctl(&[verb, UNIT]).map_err(|error| {
        let mut journal = Command::new("journalctl");
        journal.args(["-u", UNIT, "--no-pager", "-o", "cat", JOURNAL_LINES]);
        let said = journal.stdin(Stdio::null()).output();
        let said = said.map_or(String::new(), |output| {
            String::from_utf8_lossy(&output.stdout).trim().to_owned()
        });
        CliError::Refused(format!("{error}\n{said}"))
    })
}

/// Runs `systemctl`.
pub fn systemctl(arguments: &[&str]) -> Result<(), CliError> {
    run(Command::new("systemctl").args(arguments))
}

/// Runs a program to completion. On failure, its standard error becomes the error message.
pub fn run(command: &mut Command) -> Result<(), CliError> {
    run_with_input(command, &[])
}

/// Runs a program with this standard input, which must fit into a pipe.
pub fn run_with_input(command: &mut Command, input: &[u8]) -> Result<(), CliError> {
    let name = PathBuf::from(command.get_program());
    let name = name.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let pipes = command.stdin(Stdio::piped()).stdout(Stdio::null());
    let mut run = || {
        let mut child = pipes.stderr(Stdio::piped()).spawn()?;
        if let Some(mut stdin) = child.stdin.take() {
            // Ignore write errors: a program that exits without reading its input reports its own
            // error.
            let _ = stdin.write_all(input);
        }
        child.wait_with_output()
    };
    let output = run().map_err(|error| CliError::Refused(format!("cannot run {name}: {error}")))?;
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    let said = said.trim().trim_start_matches("mailrook: ");
    let text = match said.is_empty() {
        true => format!("{name}: {}", output.status),
        false => said.to_owned(),
    };
    Err(match output.status.code() {
        Some(3) => CliError::Unreachable(text),
        _ => CliError::Refused(text),
    })
}

/// Waits until the server is ready.
pub async fn wait_until_ready(
    client: &AdminClient,
    mut temporary: Option<&mut TemporaryServer>,
) -> Result<(), CliError> {
    let begun = Instant::now();
    loop {
        let waits_for = match client.send(AdminRequest::status()).await {
            Ok(status) if status.ready => return Ok(()),
            Ok(status) => status.not_ready_because.join(", "),
            Err(error) => error.to_string(),
        };
        if let Some(why) = temporary.as_mut().and_then(|server| server.failure()) {
            let why = format!("the server failed to start: {why}");
            return Err(CliError::Refused(why));
        }
        if begun.elapsed() > READY_MAX {
            return Err(CliError::Unreachable(format!(
                "the server is not ready ({waits_for}); run setup again when `mailrook status` \
                 shows that it is ready"
            )));
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_needs_no_writable_directory() {
        let mut log = open_log(Path::new("/nowhere/mailrook.setup.log")).unwrap();
        assert!(lock(&log).is_ok());
        log.write_all(b"ready").unwrap();
    }
}
