//! Mail programs on a host outside the cluster, which know the nodes by one name in the DNS.
//!
//! Each is a script in `tests/clients` that works until its folder has a file `stop`, and that writes the time of
//! each success to `successes`.

use std::env;
use std::fs::{self, File};
use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustix::process::{Pid, Signal, kill_process_group};
use tempfile::TempDir;

use super::Outside;
use crate::cluster::{NETWORK_PORTS, Network};
use crate::harness::{Account, wait_until};

/// Name with the addresses of all nodes, which their certificate has.
pub const MAIL_HOST: &str = "mail.example.test";
/// Time for a program to end by itself. Some wait for a dead connection then.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

/// Interpreters of the scripts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Interpreter {
    /// `/bin/sh`
    Shell,
    /// `/bin/sh`, for a program that does one thing: it is repeated every second.
    RepeatedShell,
    /// Node.js, with the modules that `install.sh` installs.
    Node,
    /// Python with the packages that `install.sh` installs.
    PythonPackages,
}

/// A mail program.
#[derive(Debug, Clone, Copy)]
pub struct MailProgram {
    /// Name for tables and errors.
    pub name: &'static str,
    /// Interpreter of its script.
    pub interpreter: Interpreter,
    /// File name of the script.
    pub script: &'static str,
    /// `IMAP` or `POP3`, for scripts that can do both.
    pub protocol: &'static str,
}

/// A running mail program.
pub struct RunningProgram {
    name: &'static str,
    child: Child,
    folder: TempDir,
}

impl Outside {
    /// Gives the nodes one name, [`MAIL_HOST`], whose addresses are always in this order. The name at which programs ask for
    /// their settings leads there, too.
    pub fn add_mail_host(&self, nodes: &[usize]) -> io::Result<()> {
        let record = |node: &usize| {
            let address = Network::address(*node);
            format!("{MAIL_HOST} A {address}\nautoconfig.example.test A {address}\n")
        };
        self.dns.add(&nodes.iter().map(record).collect::<String>())
    }

    /// Starts a mail program for this account. It trusts the certificate in the file `trusted`.
    pub fn start_program(
        &self,
        program: &MailProgram,
        account: &Account,
        trusted: &Path,
    ) -> io::Result<RunningProgram> {
        let folder = tempfile::tempdir()?;
        let scripts = scripts()?;
        let script = scripts.join(program.script);
        let said = File::create(folder.path().join("errors"))?;
        let message = format!("From: <{}>\r\nSubject: news\r\n\r\nnews\r\n", account.user);
        fs::write(folder.path().join("message"), message)?;
        let mut command = self.space.command(match program.interpreter {
            Interpreter::Shell | Interpreter::RepeatedShell => PathBuf::from("/bin/sh"),
            Interpreter::Node => in_path("node")?,
            Interpreter::PythonPackages => packages().join("venv/bin/python"),
        });
        if program.interpreter == Interpreter::RepeatedShell {
            command.arg(scripts.join("comes_back.sh")).arg("/bin/sh");
        }
        command
            .arg(script)
            .env("HOST", MAIL_HOST)
            .env("WORK", folder.path())
            .env("TLS", "yes")
            .env("AUTH", "yes")
            .env("PROTOCOL", program.protocol)
            .env("USER", &account.user)
            .env("PASSWORD", &account.password)
            .env("CA", trusted)
            .env("CLIENTS", packages())
            .env("PYTHONDONTWRITEBYTECODE", "1");
        for (name, port) in [
            ("IMAPS", NETWORK_PORTS.imaps),
            ("POP3S", NETWORK_PORTS.pop3s),
            ("SUBMISSIONS", NETWORK_PORTS.submissions),
        ] {
            command.env(name, port.to_string());
        }
        let child = command
            .stdin(Stdio::null())
            .stdout(said.try_clone()?)
            .stderr(said)
            .process_group(0)
            .spawn()?;
        Ok(RunningProgram { name: program.name, child, folder })
    }
}

impl RunningProgram {
    /// Name of the program.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// Times of its successes.
    pub fn successes(&self) -> Vec<SystemTime> {
        let times = self.lines("successes").into_iter();
        let times = times.filter_map(|line| Duration::try_from_secs_f64(line.parse().ok()?).ok());
        times.map(|since| UNIX_EPOCH + since).collect()
    }

    /// Lines of a file in its folder; none if there is no such file.
    pub fn lines(&self, file: &str) -> Vec<String> {
        let text = fs::read(self.folder.path().join(file)).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        text.lines().map(str::to_owned).collect()
    }

    /// Its folder.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Lets it end by itself.
    pub fn ask_to_stop(&self) -> io::Result<()> {
        File::create(self.folder.path().join("stop")).map(drop)
    }

    /// Waits for its end. The error quotes what it said.
    pub fn wait(&mut self) -> io::Result<()> {
        let what = format!("{} to end", self.name);
        let child = &mut self.child;
        let waited = wait_until(STOP_TIMEOUT, &what, || !matches!(child.try_wait(), Ok(None)));
        waited.map_err(|error| io::Error::new(error.kind(), format!("{error}: {}", self.said())))
    }

    /// End of its output.
    pub fn said(&self) -> String {
        let lines = [self.lines("errors"), self.lines("said")].concat();
        lines[lines.len().saturating_sub(40)..].join("\n")
    }
}

impl Drop for RunningProgram {
    fn drop(&mut self) {
        if !matches!(self.child.try_wait(), Ok(None)) {
            return;
        }
        let group = i32::try_from(self.child.id()).ok().and_then(Pid::from_raw);
        if let Some(group) = group {
            // The programs that a script has started belong to its group.
            let _ = kill_process_group(group, Signal::TERM);
            let child = &mut self.child;
            let _ = wait_until(Duration::from_secs(5), "its end", || {
                !matches!(child.try_wait(), Ok(None))
            });
            let _ = kill_process_group(group, Signal::KILL);
        }
        let _ = self.child.wait();
    }
}

/// Subject of a message.
pub fn subject_of(message: &[u8]) -> String {
    let text = String::from_utf8_lossy(message);
    let found = text.lines().find_map(|line| line.strip_prefix("Subject: "));
    found.unwrap_or("none").to_owned()
}

/// Subjects of all messages in a folder, such as a maildir, and in those below it.
pub fn subjects_in(folder: &Path) -> Vec<String> {
    let mut found = Vec::new();
    let Ok(entries) = fs::read_dir(folder) else {
        return found;
    };
    for path in entries.flatten().map(|entry| entry.path()) {
        let is_hidden =
            path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
        match path.is_dir() {
            true => found.extend(subjects_in(&path)),
            false if is_hidden => {}
            // A message may be renamed at any moment.
            false => found.extend(fs::read(path).map(|message| subject_of(&message))),
        }
    }
    found
}

/// Folder of the scripts: tests run in `tests`, and benchmarks above it.
fn scripts() -> io::Result<PathBuf> {
    let here = env::current_dir()?;
    let folders = [here.join("clients"), here.join("tests/clients")];
    let found = folders.into_iter().find(|folder| folder.join("comes_back.sh").is_file());
    found
        .ok_or_else(|| io::Error::other("run this in the project's folder: it needs tests/clients"))
}

/// Folder of the packages that `install.sh` installs.
fn packages() -> PathBuf {
    let home = || {
        let home = env::var_os("HOME").unwrap_or_default();
        PathBuf::from(home).join(".cache/mailrook/clients")
    };
    env::var_os("MAILROOK_CLIENTS_DIR").map_or_else(home, PathBuf::from)
}

fn in_path(program: &str) -> io::Result<PathBuf> {
    let paths = env::var_os("PATH").unwrap_or_default();
    let mut files = env::split_paths(&paths).map(|path| path.join(program));
    let found = files.find(|path| path.is_file());
    found.ok_or_else(|| io::Error::other(format!("{program} is not installed")))
}
