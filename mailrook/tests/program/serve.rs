//! `mailrook serve`: gives up root, shares no port, and starts completely or not at all.

use std::{
    fs,
    io::{Read, Write},
    net::TcpListener,
    os::{
        fd::OwnedFd,
        unix::{fs::MetadataExt, net::UnixStream},
    },
    path::Path,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use mailrook_setup::{CertificateSubject, SelfSignedCertificateFiles};
use mailrook_test_wait::wait_until;
use rustix::process::{Pid, Signal, kill_process};

use crate::harness::{HeldPorts, mailrook, outcome, wait};

/// Writes a configuration without TLS; returns its path and port.
fn write_config(folder: &Path, more: &str) -> (std::path::PathBuf, HeldPorts) {
    let held = HeldPorts::take(1);
    let port = held.base;
    let text = format!(
        "hostname = \"m.test\"\ndata_dir = \"data\"\n{more}\n[listen]\nsmtp = [\"127.0.0.1:{port}\"]\nsubmission = []\n\
         submissions = []\nimap = []\nimaps = []\npop3 = []\npop3s = []\nhttp = []\n[store]\ncreate = true\nshards = 2\ndisk_reserve = \"0B\"\n"
    );
    let file = folder.join("m.toml");
    fs::write(&file, text).unwrap();
    (file, held)
}

fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

fn serve(config: &Path) -> Command {
    let mut command = mailrook(&["serve", "--config"]);
    command.arg(config);
    command
}

fn wait_until_it_answers(child: &mut Child, config: &Path) {
    wait_until(Duration::from_secs(60), "the server to answer", || {
        let (code, _, said) =
            outcome(&mailrook(&["session", "list", "--config"]).arg(config).output().unwrap());
        if code == 0 {
            return Ok(());
        }
        if let Some(status) = child.try_wait().unwrap() {
            let mut log = String::new();
            child.stderr.take().unwrap().read_to_string(&mut log).unwrap();
            panic!("it ended with {status}\n{log}");
        }
        Err(said)
    })
    .unwrap();
}

#[test]
#[ignore = "needs --system"]
fn server_drops_root_privileges() {
    assert!(is_root(), "[skip: needs root]");
    // The user `nobody` must be able to enter it.
    let folder = tempfile::Builder::new().prefix("mailrook-test-").tempdir().unwrap();
    fs::set_permissions(folder.path(), std::os::unix::fs::PermissionsExt::from_mode(0o755))
        .unwrap();
    let (config, _port) = write_config(folder.path(), "");
    let (code, _, said) = outcome(&serve(&config).output().unwrap());
    assert!(code == 1 && said.contains("started as root without `user`"), "{said}");
    let (config, _port) = write_config(folder.path(), "user = \"no-such-user\"");
    let (code, _, said) = outcome(&serve(&config).output().unwrap());
    assert!(code == 1 && said.contains("there is no user"), "{said}");
    assert!(!folder.path().join("data").exists(), "it began before it was sure");

    let (config, _port) = write_config(folder.path(), "user = \"nobody\"");
    let mut child = serve(&config).stderr(Stdio::piped()).spawn().unwrap();
    wait_until_it_answers(&mut child, &config);
    for thread in fs::read_dir(format!("/proc/{}/task", child.id())).unwrap() {
        let path = thread.unwrap().path();
        let status = match fs::read_to_string(path.join("status")) {
            // The thread has ended since it was listed.
            Err(_) if !path.exists() => continue,
            status => status.unwrap(),
        };
        let ids: Vec<&str> =
            status.lines().filter(|l| l.starts_with("Uid:") || l.starts_with("Gid:")).collect();
        assert!(ids.iter().all(|line| !line.split('\t').any(|id| id == "0")), "{ids:?}");
    }
    let data = fs::metadata(folder.path().join("data")).unwrap();
    assert_eq!((data.uid(), data.mode() & 0o777), (65534, 0o700));
    let (code, _, _) =
        outcome(&mailrook(&["domain", "add", "a.test", "--config"]).arg(&config).output().unwrap());
    assert_eq!(code, 0);
    kill_process(Pid::from_raw(child.id().cast_signed()).unwrap(), Signal::TERM).unwrap();
    assert_eq!(wait(&mut child), Some(0));
}

/// Programs that deliver over it are in the server's group, whatever umask the server was started
/// with.
#[test]
#[ignore = "needs --system"]
fn unix_socket_is_owned_by_the_unprivileged_user() {
    assert!(is_root(), "[skip: needs root]");
    let folder = tempfile::tempdir().unwrap();
    fs::set_permissions(folder.path(), std::os::unix::fs::PermissionsExt::from_mode(0o755))
        .unwrap();
    let (config, _port) = write_config(folder.path(), "user = \"nobody\"");
    let socket = folder.path().join("lmtp.sock");
    let lmtp = format!("[listen]\nlmtp = [\"unix:{}\"]\n", socket.display());
    let text = fs::read_to_string(&config).unwrap();
    fs::write(&config, text.replace("[listen]\n", &lmtp)).unwrap();

    let plain = serve(&config);
    let mut child = Command::new("sh")
        .args(["-c", r#"umask 077; exec "$0" "$@""#])
        .arg(plain.get_program())
        .args(plain.get_args())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    wait_until_it_answers(&mut child, &config);
    let found = fs::symlink_metadata(&socket).unwrap();
    let data = fs::metadata(folder.path().join("data")).unwrap();
    assert_ne!((found.uid(), found.gid()), (0, 0));
    assert_eq!((found.uid(), found.gid(), found.mode() & 0o777), (data.uid(), data.gid(), 0o660));
    kill_process(Pid::from_raw(child.id().cast_signed()).unwrap(), Signal::TERM).unwrap();
    assert_eq!(wait(&mut child), Some(0));
}

/// Notified as systemd expects: when the server is ready, and when it stops.
#[test]
fn sd_notify_reports_ready_reloading_and_stopping() {
    let folder = tempfile::tempdir().unwrap();
    fs::set_permissions(folder.path(), std::os::unix::fs::PermissionsExt::from_mode(0o777))
        .unwrap();
    let user = if is_root() { "user = \"nobody\"" } else { "" };
    let (config, _port) = write_config(folder.path(), user);
    let path = folder.path().join("notify");
    let socket = std::os::unix::net::UnixDatagram::bind(&path).unwrap();
    fs::set_permissions(&path, std::os::unix::fs::PermissionsExt::from_mode(0o666)).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let log = folder.path().join("log");
    let told = || {
        let mut buffer = [0; 100];
        let said = || fs::read_to_string(&log).unwrap_or_default();
        let len = socket.recv(&mut buffer).unwrap_or_else(|error| panic!("{error}\n{}", said()));
        String::from_utf8_lossy(&buffer[..len]).into_owned()
    };
    let mut child = serve(&config)
        .env("NOTIFY_SOCKET", &path)
        .stderr(fs::File::create(&log).unwrap())
        .spawn()
        .unwrap();
    assert_eq!(told(), "READY=1");
    let pid = Pid::from_raw(child.id().cast_signed()).unwrap();
    kill_process(pid, Signal::HUP).unwrap();
    assert!(told().starts_with("RELOADING=1\nMONOTONIC_USEC="));
    assert_eq!(told(), "READY=1");
    kill_process(pid, Signal::TERM).unwrap();
    assert_eq!(told(), "STOPPING=1");
    assert_eq!(wait(&mut child), Some(0));
}

/// Starts a server that logs to a socket, as under systemd, runs `check` with the path of its
/// configuration, and stops it.
fn with_log_socket(log: UnixStream, check: impl FnOnce(&Path)) {
    let open_to_all = |path: &Path| {
        fs::set_permissions(path, std::os::unix::fs::PermissionsExt::from_mode(0o777)).unwrap();
    };
    let folder = tempfile::tempdir().unwrap();
    open_to_all(folder.path());
    let user = if is_root() { "user = \"nobody\"" } else { "" };
    let (config, _port) = write_config(folder.path(), user);
    let path = folder.path().join("notify");
    let notify = std::os::unix::net::UnixDatagram::bind(&path).unwrap();
    open_to_all(&path);
    notify.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let mut child = serve(&config)
        .arg("--end-with-stdin")
        .env("NOTIFY_SOCKET", &path)
        .stdin(Stdio::piped())
        .stderr(OwnedFd::from(log))
        .spawn()
        .unwrap();
    let mut state = [0; 100];
    let len = notify.recv(&mut state).expect("the server did not start");
    assert_eq!(&state[..len], b"READY=1");
    wait_until_it_answers(&mut child, &config);
    check(&config);
    drop(child.stdin.take());
    assert_eq!(wait(&mut child), Some(0));
}

#[test]
fn stalled_log_reader_does_not_stall_the_server() {
    let (mut log, _reader) = UnixStream::pair().unwrap();
    // Fill the socket's buffer, so that the server's first line blocks.
    log.set_nonblocking(true).unwrap();
    while log.write_all(&[b'\n'; 16]).is_ok() {}
    log.set_nonblocking(false).unwrap();
    with_log_socket(log, |config| {
        let mut add = mailrook(&["domain", "add", "a.test", "--config"]);
        let (code, _, said) = outcome(&add.arg(config).output().unwrap());
        assert_eq!(code, 0, "{said}");
    });
}

#[test]
fn status_reports_dropped_log_lines() {
    let (log, _reader) = UnixStream::pair().unwrap();
    log.shutdown(std::net::Shutdown::Write).unwrap();
    with_log_socket(log, |config| {
        let begin = Instant::now();
        loop {
            let mut status = mailrook(&["status", "--json", "--config"]);
            let (_, shown, said) = outcome(&status.arg(config).output().unwrap());
            if shown.contains("Log lines were dropped") {
                break;
            }
            assert!(begin.elapsed() < Duration::from_secs(60), "{shown}{said}");
            std::thread::sleep(Duration::from_millis(50));
        }
    });
}

/// A socket that systemd opened is used without changes.
#[test]
#[ignore = "needs --system"]
fn systemd_socket_activation_serves_smtp() {
    let folder = tempfile::tempdir().unwrap();
    fs::set_permissions(folder.path(), std::os::unix::fs::PermissionsExt::from_mode(0o777))
        .unwrap();
    let user = if is_root() { "user = \"nobody\"" } else { "" };
    let (config, held) = write_config(folder.path(), user);
    let port = held.base;
    let text = fs::read_to_string(&config).unwrap();
    fs::write(&config, text.replace(&format!("\"127.0.0.1:{port}\""), "\"systemd:mx\"")).unwrap();
    let mut child = Command::new("systemd-socket-activate")
        .args([
            &format!("--listen=127.0.0.1:{port}"),
            "--fdname=mx",
            env!("CARGO_BIN_EXE_mailrook"),
        ])
        .envs([crate::harness::TRUSTED])
        .args(["serve", "--config"])
        .arg(&config)
        .stdin(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // The first connection starts the server, and waits in the socket meanwhile.
    let begin = Instant::now();
    while std::net::TcpStream::connect(("127.0.0.1", port)).is_err() {
        assert!(begin.elapsed() < Duration::from_secs(60));
        std::thread::sleep(Duration::from_millis(20));
    }
    // During a slow start, clients are turned away.
    wait_until_it_answers(&mut child, &config);
    let (mut session, greeting) = crate::harness::Session::open(port);
    assert!(greeting.starts_with("220 m.test"), "{greeting}");
    assert!(session.ask("NOOP").starts_with("250 "));
    kill_process(Pid::from_raw(child.id().cast_signed()).unwrap(), Signal::TERM).unwrap();
    assert_eq!(wait(&mut child), Some(0));
}

#[test]
fn port_in_use_fails_startup_before_data_is_created() {
    let folder = tempfile::tempdir().unwrap();
    let user = if is_root() { "user = \"nobody\"" } else { "" };
    let (config, held) = write_config(folder.path(), user);
    let port = held.base;
    let _taken = TcpListener::bind(("127.0.0.1", port)).unwrap();
    let (code, _, said) = outcome(&serve(&config).output().unwrap());
    assert_eq!(code, 1);
    assert!(said.contains(&format!("listen.smtp: cannot listen on 127.0.0.1:{port}")), "{said}");
    assert!(said.contains("another program is listening"), "{said}");
    assert!(!folder.path().join("data").exists());
}

#[test]
#[ignore = "needs --system"]
fn a_taken_managesieve_port_does_not_stop_the_server() {
    assert!(is_root(), "[skip: needs root]");
    let folder = tempfile::tempdir().unwrap();
    let subject = CertificateSubject::throwaway(&["m.test"]);
    let files = SelfSignedCertificateFiles::obtain(folder.path(), &subject).unwrap();
    let config = folder.path().join("m.toml");
    let text = format!(
        "hostname = \"m.test\"\ndata_dir = \"data\"\n[[tls.certificate]]\nchain = {:?}\nkey = {:?}\n\
         [dns]\nservers = [\"127.0.0.1\"]\n[store]\ncreate = true\nshards = 2\ndisk_reserve = \"0B\"\n",
        files.chain, files.key
    );
    fs::write(&config, text).unwrap();
    // In a network namespace of its own, the server inherits a socket that listens on the port.
    let occupy = "import os, socket, sys; s = socket.create_server(('', 4190)); \
                  s.set_inheritable(True); os.execv(sys.argv[1], sys.argv[1:])";
    let mut command = Command::new("unshare");
    command.args(["--net", "python3", "-c", occupy, env!("CARGO_BIN_EXE_mailrook")]);
    command.args(["serve", "--keep-root", "--end-with-stdin", "--config"]);
    command.arg(&config).stdin(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    wait_until_it_answers(&mut child, &config);
    let doctor = mailrook(&["doctor", "--config"]).arg(&config).output();
    let (_, found, said) = outcome(&doctor.unwrap());
    assert!(found.contains("There is no managesieve listener"), "{found}{said}");
    drop(child.stdin.take());
    assert_eq!(wait(&mut child), Some(0));
}
