//! Certificate authority, made with the openssl command.

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::cluster::ServerCertificate;

const MAKE: &str = r#"set -e; cd "$1"
openssl ecparam -name prime256v1 -genkey -noout -out ca.key
openssl req -x509 -new -key ca.key -subj "/CN=the tests' authority" -days 2 -out ca.pem"#;

const SIGN: &str = r#"set -e; cd "$1"; name=$2; shift 2
openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout "$name.key" -subj "/CN=$name" -out "$name.csr"
for each in "$name" "$@"; do
  case $each in *[!0-9.]*) kind=DNS;; *) kind=IP;; esac
  names="$names${names:+,}$kind:$each"
done
printf 'subjectAltName=%s' "$names" > "$name.names"
openssl x509 -req -in "$name.csr" -CA ca.pem -CAkey ca.key -CAcreateserial -days 2 -extfile "$name.names" -out "$name.pem""#;

/// A certificate authority; its files are removed with their folder.
pub struct Authority {
    folder: PathBuf,
}

impl Authority {
    /// Makes an authority in this folder.
    pub fn make(folder: &Path) -> io::Result<Self> {
        fs::create_dir_all(folder)?;
        run(MAKE, folder, &[])?;
        Ok(Self { folder: folder.to_owned() })
    }

    /// Certificate that clients must trust.
    pub fn certificate(&self) -> PathBuf {
        self.folder.join("ca.pem")
    }

    /// Makes a certificate for a server with these names or IPv4 addresses.
    pub fn sign(&self, names: &[&str]) -> io::Result<ServerCertificate> {
        run(SIGN, &self.folder, names)?;
        let first = names.first().copied().unwrap_or_default();
        let key = self.folder.join(format!("{first}.key"));
        // Servers that gave up root may load the key again.
        fs::set_permissions(&key, fs::Permissions::from_mode(0o644))?;
        Ok(ServerCertificate { chain: self.folder.join(format!("{first}.pem")), key })
    }
}

fn run(script: &str, folder: &Path, arguments: &[&str]) -> io::Result<()> {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", script, "sh"]).arg(folder).args(arguments);
    let output = shell.stdin(Stdio::null()).output()?;
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::other(format!("openssl: {}", said.trim())))
}
