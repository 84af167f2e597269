//! SeaweedFS, an S3 server, on free ports of this machine alone.

use std::{
    env, fs,
    net::TcpStream,
    path::PathBuf,
    process::{Child, Command, Stdio},
    time::Duration,
};

use mailrook_test_wait::wait_until;
use tokio::net::TcpSocket;

/// Running server with a bucket "mail".
pub struct SeaweedFs {
    pub endpoint: String,
    server: Child,
    folder: tempfile::TempDir,
    _ports: Vec<TcpSocket>,
}

impl SeaweedFs {
    pub const KEY: &str = "mailrook";
    pub const SECRET: &str = "a-secret";

    pub fn start() -> SeaweedFs {
        let folder = tempfile::tempdir().unwrap();
        let config = folder.path().join("s3.json");
        let identity = format!(
            r#"{{"identities":[{{"name":"mailrook","actions":["Admin"],
                "credentials":[{{"accessKey":"{}","secretKey":"{}"}}]}}]}}"#,
            Self::KEY,
            Self::SECRET
        );
        fs::write(&config, identity).unwrap();
        let reserved: Vec<TcpSocket> = (0..8).map(|_| reserve_port()).collect();
        let ports: Vec<u16> =
            reserved.iter().map(|socket| socket.local_addr().unwrap().port()).collect();
        let mut command = Command::new(program());
        command
            .args(["server", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-filer", "-s3"])
            .args(["-master.telemetry=false", "-s3.iam=false", "-s3.port.iceberg=0"])
            .args(["-master.volumeSizeLimitMB=256", "-volume.max=40"])
            .arg(format!("-dir={}", folder.path().display()))
            .arg(format!("-s3.config={}", config.display()));
        let names = [
            "master.port",
            "master.port.grpc",
            "volume.port",
            "volume.port.grpc",
            "filer.port",
            "filer.port.grpc",
            "s3.port",
            "s3.port.grpc",
        ];
        for (name, port) in names.iter().zip(&ports) {
            command.arg(format!("-{name}={port}"));
        }
        let log = fs::File::create(folder.path().join("log")).unwrap();
        let server =
            command.stdout(Stdio::null()).stderr(log).current_dir(folder.path()).spawn().unwrap();
        let server = SeaweedFs {
            endpoint: format!("http://127.0.0.1:{}", ports[6]),
            server,
            folder,
            _ports: reserved,
        };
        server.make_bucket(ports[6]);
        server
    }

    fn make_bucket(&self, port: u16) {
        let make = || {
            TcpStream::connect(("127.0.0.1", port)).is_ok()
                && Command::new("curl")
                    .args(["--silent", "--fail", "--noproxy", "*", "--max-time", "10"])
                    .args(["--aws-sigv4", "aws:amz:us-east-1:s3", "--request", "PUT"])
                    .args(["--user", &format!("{}:{}", Self::KEY, Self::SECRET)])
                    .arg(format!("{}/mail", self.endpoint))
                    .status()
                    .unwrap()
                    .success()
        };
        if let Err(error) = wait_until(Duration::from_secs(60), "the bucket", make) {
            panic!("{error}: {}", fs::read_to_string(self.folder.path().join("log")).unwrap());
        }
    }
}

impl Drop for SeaweedFs {
    fn drop(&mut self) {
        let _ = self.server.kill();
        let _ = self.server.wait();
    }
}

/// Reserves a port while the socket lives. It does not listen, so the server can.
fn reserve_port() -> TcpSocket {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    socket
}

/// `mailrook-dev` puts it among the tests' clients, if it is not installed.
fn program() -> PathBuf {
    let clients = env::var_os("MAILROOK_CLIENTS_DIR").unwrap_or_default();
    let program = PathBuf::from(clients).join("seaweedfs/bin/weed");
    if program.exists() { program } else { PathBuf::from("weed") }
}
