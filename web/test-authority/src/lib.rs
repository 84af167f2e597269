//! Pebble, the test server of Let's Encrypt (Debian's package `pebble`), with a DNS server that leads every name to
//! this machine.
//!
//! *Architecture Invariant:* only tests depend on this crate, and it depends on no crate of Mailrook.

#![allow(clippy::unwrap_used, reason = "tests may")]

use std::{
    collections::BTreeMap,
    net::{SocketAddr, TcpStream, UdpSocket},
    path::PathBuf,
    process::{Child, Command, Stdio},
    sync::Arc,
    thread,
    time::Duration,
};

use rustls::{RootCertStore, pki_types::CertificateDer};
use socket2::{Domain, Socket, Type};
use tempfile::TempDir;

/// A running authority. It ends with this value.
pub struct TestAuthority {
    /// URL of its directory.
    pub directory: String,
    /// File with the CA by which its own server is trusted.
    pub ca_file: PathBuf,
    /// The same CA.
    pub roots: Arc<RootCertStore>,
    /// Address at which it checks names by HTTP.
    pub http: SocketAddr,
    /// The same by handshakes.
    pub tls: SocketAddr,
    _processes: [Process; 2],
    _ports: [Socket; 5],
    _folder: TempDir,
}

struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl TestAuthority {
    /// Starts one whose certificates live for this long, and waits until it answers.
    ///
    /// # Panics
    /// Pebble is not installed, or does not start.
    pub fn start(life: Duration) -> TestAuthority {
        TestAuthority::start_with_binding(life, None)
    }

    /// Starts one that requires this external account: its key ID, and its key in Base64.
    pub fn start_with_binding(life: Duration, binding: Option<(&str, &str)>) -> TestAuthority {
        TestAuthority::launch(life, binding, None)
    }

    /// Starts one that looks names up at this server.
    pub fn start_with_dns(life: Duration, server: SocketAddr) -> TestAuthority {
        TestAuthority::launch(life, None, Some(server))
    }

    fn launch(
        life: Duration,
        binding: Option<(&str, &str)>,
        name_server: Option<SocketAddr>,
    ) -> TestAuthority {
        let folder = tempfile::tempdir().unwrap();
        let roots = own_certificate(&folder);
        let ports = [(); 5].map(|()| reserve_port());
        let number = |socket: &Socket| socket.local_addr().unwrap().as_socket().unwrap().port();
        let [port, management, http, tls, dns] = ports.each_ref().map(number);
        let path = |name: &str| folder.path().join(name).display().to_string();
        let config = serde_json::json!({ "pebble": {
            "listenAddress": format!("127.0.0.1:{port}"),
            "managementListenAddress": "",
            "certificate": path("cert.pem"),
            "privateKey": path("key.pem"),
            "httpPort": http,
            "tlsPort": tls,
            "ocspResponderURL": "",
            "externalAccountBindingRequired": binding.is_some(),
            "externalAccountMACKeys": binding.into_iter().collect::<BTreeMap<_, _>>(),
            "certificateValidityPeriod": life.as_secs(),
        }});
        std::fs::write(path("config.json"), config.to_string()).unwrap();
        let names = start(Command::new("pebble-challtestsrv").args([
            "-defaultIPv6=",
            "-http01=",
            "-https01=",
            "-tlsalpn01=",
            &format!("-dns01=127.0.0.1:{dns}"),
            &format!("-management=127.0.0.1:{management}"),
        ]));
        let name_server = name_server.unwrap_or(SocketAddr::from(([127, 0, 0, 1], dns)));
        let pebble = start(
            Command::new("pebble")
                .args(["-config", &path("config.json")])
                .args(["-dnsserver", &name_server.to_string()])
                // Neither pauses, nor refused requests, nor names that count as checked by chance.
                .env("PEBBLE_VA_NOSLEEP", "1")
                .env("PEBBLE_WFE_NONCEREJECT", "0")
                .env("PEBBLE_AUTHZREUSE", "0"),
        );
        wait_for_dns(dns);
        wait_for(port);
        let loopback = |port| SocketAddr::from(([127, 0, 0, 1], port));
        TestAuthority {
            directory: format!("https://127.0.0.1:{port}/dir"),
            ca_file: folder.path().join("cert.pem"),
            roots,
            http: loopback(http),
            tls: loopback(tls),
            _processes: [names, pebble],
            _ports: ports,
            _folder: folder,
        }
    }
}

fn start(command: &mut Command) -> Process {
    let started = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
    Process(started.unwrap_or_else(|error| {
        panic!("{command:?}: {error}; `apt-get install` the packages of tests/packages.txt")
    }))
}

fn wait_for(port: u16) {
    let is_open = || TcpStream::connect(("127.0.0.1", port)).is_ok();
    for _ in 0..600 {
        if is_open() {
            return;
        }
        thread::sleep(Duration::from_millis(50));
    }
    panic!("nothing listens at port {port}");
}

/// Waits for an answer over UDP: Pebble fails an order whose name it cannot look up.
fn wait_for_dns(port: u16) {
    // Query for the A record of `test.` (RFC 1035 §4.1).
    const QUERY: &[u8] = b"\0\x01\x01\0\0\x01\0\0\0\0\0\0\x04test\0\0\x01\0\x01";
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_read_timeout(Some(Duration::from_millis(50))).unwrap();
    for _ in 0..600 {
        socket.send_to(QUERY, ("127.0.0.1", port)).unwrap();
        if socket.recv(&mut [0; 512]).is_ok() {
            return;
        }
    }
    panic!("no DNS server answers at port {port}");
}

/// Reserves a port for as long as the socket lives. It is bound without SO_REUSEADDR, so that no other test has it, and
/// gets the option afterwards, so that a server can listen there. It is below the ephemeral ports (from 32768 on Linux),
/// so that no client takes its UDP twin.
fn reserve_port() -> Socket {
    let mut reserved = (0..1_000).filter_map(|_| {
        let address = SocketAddr::from(([127, 0, 0, 1], rand::random_range(30_000..32_768)));
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        socket.bind(&address.into()).ok()?;
        socket.set_reuse_address(true).unwrap();
        Some(socket)
    });
    reserved.next().unwrap()
}

/// Makes the certificate of the authority's own server.
fn own_certificate(folder: &TempDir) -> Arc<RootCertStore> {
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    std::fs::write(folder.path().join("cert.pem"), made.cert.pem()).unwrap();
    let key = made.signing_key.serialize_pem();
    std::fs::write(folder.path().join("key.pem"), key).unwrap();
    let mut roots = RootCertStore::empty();
    let certificate = CertificateDer::from(made.cert.der().to_vec());
    roots.add(certificate).unwrap();
    Arc::new(roots)
}
