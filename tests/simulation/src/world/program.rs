//! Runs the `mailrook` program as simulated processes: the server, and commands.

use std::{
    io::{self, Read, Write},
    num::NonZeroU32,
    os::unix::net::UnixStream,
    path::Path,
    process::ExitCode,
    time::Duration,
};

use mailrook_config::ConfigSource;
use mailrook_simulated_os::{Exit, Machine, Process};
use serde_json::Value;

use super::site::Node;

/// Time after which the operator interrupts a command.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(90);

/// Result of a command.
pub struct Output {
    pub exit: Exit,
    pub stdout: String,
    pub stderr: String,
}

impl Output {
    /// True if the exit status is zero.
    pub fn is_success(&self) -> bool {
        self.exit == Exit::Status(0)
    }

    /// Returns standard output, or else an error with the reason.
    pub fn checked(self) -> io::Result<String> {
        match self.is_success() {
            true => Ok(self.stdout),
            false => Err(io::Error::other(format!("{:?}: {}", self.exit, self.stderr.trim()))),
        }
    }

    /// Like [`Output::checked`], for JSON.
    pub fn json(self) -> io::Result<Value> {
        Ok(serde_json::from_str(&self.checked()?)?)
    }
}

/// Starts `mailrook serve`.
pub fn serve(node: &Node) -> Process {
    let path = node.config_path();
    spawn(node.machine, &node.name(), move || {
        let served = run_server(Path::new(&path));
        served.inspect_err(|why| eprintln!("mailrook: {why}")).map_or(1, |()| 0)
    })
}

fn run_server(path: &Path) -> Result<(), String> {
    let source = ConfigSource::load(path).map_err(|error| error.to_string())?;
    let (config, _) = source.local_config().map_err(|problems| problems.to_string())?;
    let (logger, log) = mailrook::logging::logger(config.log.level, config.log.format)?;
    Process::on_each_thread(move || {
        enter_process();
        std::mem::forget(tracing::dispatcher::set_default(&logger));
    });
    // As a throwaway server, it reads `MAILROOK_PLANT`.
    mailrook::serve::run_with_log(source, config, true, &log)
}

/// Runs `mailrook` with these arguments, which spaces separate.
pub fn run(node: &Node, arguments: &str) -> Output {
    run_for(node, arguments, COMMAND_TIMEOUT)
}

/// Like [`run`], but kills the command after `timeout`.
pub fn run_for(node: &Node, arguments: &str, timeout: Duration) -> Output {
    let line = format!("mailrook --config {} {arguments}", node.config_path());
    let process = spawn(node.machine, &format!("{}$", node.name()), move || {
        let command =
            mailrook::cli::read(line.split(' ')).unwrap_or_else(|error| panic!("{line}: {error}"));
        let code = mailrook::cli::run(command);
        (0..=u8::MAX).find(|status| ExitCode::from(*status) == code).unwrap_or(u8::MAX)
    });
    finish(process, timeout)
}

/// Sends a request to the admin API over its Unix socket. The reply is the standard output.
pub fn call(node: &Node, operation: &str, body: &Value) -> Output {
    let (socket, body) = (format!("{}/data/admin.sock", node.root()), body.to_string());
    let request = format!(
        "POST /v1/commands/{operation} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\
         Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    let exchange = move || {
        let (mut stream, mut response) = (UnixStream::connect(socket)?, String::new());
        stream.write_all(request.as_bytes())?;
        stream.read_to_string(&mut response)?;
        let (head, body) = response.split_once("\r\n\r\n").unwrap_or_default();
        match head.starts_with("HTTP/1.1 200") {
            true => writeln!(io::stdout(), "{body}"),
            false => Err(io::Error::other(body.to_owned())),
        }
    };
    let process = spawn(node.machine, &format!("{}>", node.name()), || {
        exchange().inspect_err(|error| eprintln!("{error}")).map_or(1, |()| 0)
    });
    finish(process, COMMAND_TIMEOUT)
}

fn spawn(machine: Machine, name: &str, main: impl FnOnce() -> u8 + Send + 'static) -> Process {
    Process::spawn(machine, name, || {
        Process::on_each_thread(enter_process);
        main()
    })
}

fn enter_process() {
    let id = NonZeroU32::new(Process::current().id()).expect("no process has the ID zero");
    mailrook_types::enter_simulated_process(id);
}

fn finish(process: Process, timeout: Duration) -> Output {
    let exit = process.wait(timeout).unwrap_or(Exit::Killed);
    process.kill();
    let [stdout, stderr] = process.output();
    Output { exit, stdout, stderr }
}
