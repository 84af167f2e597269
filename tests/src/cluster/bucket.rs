//! A bucket for the cold tier: SeaweedFS on loopback, behind a relay that counts and delays requests.
//!
//! The relay listens on each node's own loopback, and connects from the network of the thread that
//! started the server.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{env, fmt, fs, thread};

use rustix::process::{Pid, Signal, kill_process};

use super::Space;
use super::sweeper::Sweeper;
use crate::harness::{HeldPorts, wait_until};

const KEY: &str = "mailrook";
const SECRET: &str = "a-secret";
/// Port of the relay on each node's loopback.
const RELAY_PORT: u16 = 8333;
/// Options of SeaweedFS's ports. The first is that of S3.
const PORT_OPTIONS: [&str; 8] = [
    "s3.port",
    "s3.port.grpc",
    "master.port",
    "master.port.grpc",
    "volume.port",
    "volume.port.grpc",
    "filer.port",
    "filer.port.grpc",
];
/// Timeout of SeaweedFS's start, and of its graceful stop.
const TIMEOUT: Duration = Duration::from_secs(120);
/// A range from the start of a pack that is shorter than this has only its header.
const HEADER_LEN_MAX: u64 = 256;

/// A bucket. Its server ends when it is dropped, and when the test process ends in any way.
pub struct Bucket {
    folder: PathBuf,
    ports: HeldPorts,
    server: Mutex<Server>,
    relay: Arc<Mutex<Relay>>,
}

/// Requests for packs that the relay has passed on. Listings and the tier's marker do not count.
#[derive(Debug, Clone, Copy, Default)]
pub struct PackTraffic {
    /// Reads of a header alone, with which a node shows that it reaches the tier.
    pub probes: u64,
    /// Other reads.
    pub downloads: u64,
    /// Length of their ranges.
    pub downloaded_bytes: u64,
    /// Length of the uploads.
    pub uploaded_bytes: u64,
}

struct Server {
    process: Option<Child>,
    sweeper: Sweeper,
}

#[derive(Default)]
struct Relay {
    delay: Duration,
    traffic: PackTraffic,
}

impl Bucket {
    /// Starts the server, and creates the bucket.
    pub fn start() -> io::Result<Self> {
        let folder = tempfile::Builder::new().prefix("mailrook-bucket-").tempdir()?.keep();
        let server = Mutex::new(Server { process: None, sweeper: Sweeper::new(&folder)? });
        let credentials = format!(r#"[{{"accessKey":"{KEY}","secretKey":"{SECRET}"}}]"#);
        let identity =
            format!(r#"{{"name":"{KEY}","actions":["Admin"],"credentials":{credentials}}}"#);
        fs::write(folder.join("s3.json"), format!(r#"{{"identities":[{identity}]}}"#))?;
        fs::write(folder.join("secret"), SECRET)?;
        // The nodes change to an ordinary user.
        fs::set_permissions(&folder, fs::Permissions::from_mode(0o755))?;
        fs::set_permissions(folder.join("secret"), fs::Permissions::from_mode(0o644))?;
        let ports = HeldPorts::take(PORT_OPTIONS.len() as u16)?;
        let bucket = Self { folder, ports, server, relay: Arc::default() };
        bucket.spawn()?;
        bucket.await_success("", &["--request", "PUT"])?;
        bucket.await_success("/probe", &["--request", "PUT", "--data-binary", "probe"])?;
        Ok(bucket)
    }

    /// The nodes' section `[cold]`, to which further keys may be appended.
    pub fn settings(&self) -> String {
        format!(
            "[cold]\nto = \"s3://mail/cold\"\ns3_endpoint = \"http://127.0.0.1:{RELAY_PORT}\"\n\
             s3_access_key = \"{KEY}\"\ns3_secret_key_file = {:?}\n",
            self.folder.join("secret")
        )
    }

    /// Stops the server gracefully.
    pub fn stop(&self) -> io::Result<()> {
        self.signal(Signal::TERM)?;
        let mut server = locked(&self.server);
        let Server { process: Some(process), sweeper } = &mut *server else {
            return Ok(());
        };
        wait_until(TIMEOUT, "SeaweedFS to stop", || matches!(process.try_wait(), Ok(Some(_))))?;
        sweeper.ended(process.id())?;
        server.process = None;
        Ok(())
    }

    /// Suspends the server, so that requests get no answer.
    pub fn hang(&self) -> io::Result<()> {
        self.signal(Signal::STOP)
    }

    /// Ends a stop or a hang, and waits until the server returns stored data.
    pub fn resume(&self) -> io::Result<()> {
        self.signal(Signal::CONT)?;
        self.spawn()?;
        self.await_success("/probe", &[])
    }

    /// Delays each further request by this time.
    pub fn set_delay(&self, delay: Duration) {
        locked(&self.relay).delay = delay;
    }

    /// Returns the traffic since the last call.
    pub fn take_traffic(&self) -> PackTraffic {
        std::mem::take(&mut locked(&self.relay).traffic)
    }

    /// Makes the bucket reachable from a node. The relay's thread ends with the process.
    pub(super) fn attach(&self, space: &Space) -> io::Result<()> {
        let listener = space.within(|| TcpListener::bind((Ipv4Addr::LOCALHOST, RELAY_PORT)))??;
        let (port, relay) = (self.ports.base, Arc::clone(&self.relay));
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let relay = Arc::clone(&relay);
                thread::spawn(move || serve(&client, port, &relay));
            }
        });
        Ok(())
    }

    /// Starts the server, unless it runs.
    fn spawn(&self) -> io::Result<()> {
        let mut server = locked(&self.server);
        if server.process.is_some() {
            return Ok(());
        }
        let ports = PORT_OPTIONS.iter().zip(self.ports.base..);
        let process = Command::new(program())
            .args(["server", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-filer", "-s3"])
            .args(["-master.telemetry=false", "-s3.iam=false", "-s3.port.iceberg=0"])
            .args(["-master.volumeSizeLimitMB=1024", "-volume.max=100", "-volume.preStopSeconds=0"])
            .arg(format!("-dir={}", self.folder.display()))
            .arg(format!("-s3.config={}", self.folder.join("s3.json").display()))
            .args(ports.map(|(name, port)| format!("-{name}={port}")))
            .current_dir(&self.folder)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(fs::File::create(self.folder.join("log"))?)
            .process_group(0)
            .spawn()
            .map_err(|error| io::Error::other(format!("cannot start SeaweedFS's weed: {error}")))?;
        let pid = server.process.insert(process).id();
        server.sweeper.lives(pid)
    }

    fn signal(&self, signal: Signal) -> io::Result<()> {
        match &locked(&self.server).process {
            Some(process) => Ok(kill_process(Pid::from_child(process), signal)?),
            None => Ok(()),
        }
    }

    /// Repeats a request of curl for a path in the bucket until it succeeds.
    fn await_success(&self, path: &str, options: &[&str]) -> io::Result<()> {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--fail", "--noproxy", "*", "--max-time", "10"])
            .args(["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", &format!("{KEY}:{SECRET}")])
            .args(["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD"])
            .args(options)
            .arg(format!("http://127.0.0.1:{}/mail{path}", self.ports.base));
        let succeeds = || curl.output().is_ok_and(|output| output.status.success());
        wait_until(TIMEOUT, "an answer of SeaweedFS", succeeds).map_err(|error| {
            let log = fs::read_to_string(self.folder.join("log")).unwrap_or_default();
            io::Error::other(format!("{error}: {log}"))
        })
    }
}

impl Drop for Bucket {
    fn drop(&mut self) {
        let mut server = locked(&self.server);
        if let Some(mut process) = server.process.take() {
            // SIGKILL also ends a suspended process.
            let _ = process.kill();
            let _ = process.wait();
            let _ = server.sweeper.ended(process.id());
        }
    }
}

impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Bucket at port {}", self.ports.base)
    }
}

impl PackTraffic {
    /// Counts the request with this header, in lower case.
    fn count(&mut self, header: &str) {
        let mut words = header.split([' ', '?']);
        let (method, path) = (words.next(), words.next().unwrap_or_default());
        if !path.contains("/packs/") {
            return;
        }
        let range = field(header, "range").and_then(|range| {
            let (first, last) = range.strip_prefix("bytes=")?.split_once('-')?;
            Some((first.parse::<u64>().ok()?, last.parse::<u64>().ok()?))
        });
        match (method, range) {
            (Some("get"), Some((0, last))) if last < HEADER_LEN_MAX => self.probes += 1,
            (Some("get"), _) => {
                self.downloads += 1;
                self.downloaded_bytes += range.map_or(0, |(first, last)| last + 1 - first);
            }
            (Some("put"), _) => self.uploaded_bytes += content_length(header),
            _ => {}
        }
    }
}

/// Relays a connection until either side closes it. If the server is stopped, that is at once.
fn serve(client: &TcpStream, port: u16, relay: &Mutex<Relay>) -> io::Result<()> {
    let server = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    thread::scope(|scope| {
        scope.spawn(|| {
            let (mut from, mut to) = (&server, client);
            let _ = io::copy(&mut from, &mut to);
            let _ = client.shutdown(Shutdown::Both);
        });
        let outcome = forward_requests(client, &server, relay);
        let _ = server.shutdown(Shutdown::Both);
        outcome
    })
}

/// Forwards HTTP/1.1 requests, whose bodies must have a `Content-Length`.
fn forward_requests(
    client: &TcpStream,
    mut server: &TcpStream,
    relay: &Mutex<Relay>,
) -> io::Result<()> {
    let mut client = BufReader::new(client);
    loop {
        let mut header = String::new();
        while !header.ends_with("\r\n\r\n") {
            if client.read_line(&mut header)? == 0 {
                return Ok(());
            }
        }
        let lower_case = header.to_ascii_lowercase();
        locked(relay).traffic.count(&lower_case);
        let delay = locked(relay).delay;
        thread::sleep(delay);
        server.write_all(header.as_bytes())?;
        io::copy(&mut client.by_ref().take(content_length(&lower_case)), &mut server)?;
    }
}

fn field<'a>(header: &'a str, name: &str) -> Option<&'a str> {
    header.lines().find_map(|line| Some(line.strip_prefix(name)?.strip_prefix(':')?.trim()))
}

fn content_length(header: &str) -> u64 {
    field(header, "content-length").and_then(|length| length.parse().ok()).unwrap_or(0)
}

/// `mailrook-dev` puts SeaweedFS among the tests' clients, if it is not installed.
fn program() -> PathBuf {
    let clients = env::var_os("MAILROOK_CLIENTS_DIR").unwrap_or_default();
    let program = PathBuf::from(clients).join("seaweedfs/bin/weed");
    if program.exists() { program } else { PathBuf::from("weed") }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
