//! Samba as the domain controller of `ad.example.org`, serving only LDAP.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use tempfile::TempDir;

use super::tools::{LdapTools, output};
use crate::cluster::{ServerCertificate, Space};
use crate::harness::{Guard, wait_until};
use crate::outside::Authority;

const START_TIMEOUT: Duration = Duration::from_secs(60);
const ADMIN: &str = "Administrator@ad.example.org";
const ADMIN_PASSWORD: &str = "Admin-secret-1";

/// A running domain controller, at the standard ports of 127.0.0.1. Killed when dropped.
pub struct Samba {
    child: Child,
    tools: LdapTools,
    _guard: Guard,
    folder: TempDir,
}

impl Samba {
    /// Distinguished name of the domain.
    pub const BASE: &str = "DC=ad,DC=example,DC=org";

    /// Provisions a domain, which takes ten seconds of CPU time, and runs `work` beside its
    /// controller. Samba's ports are fixed, so both are in a network namespace, and so is every
    /// process that `work` starts. Needs root.
    pub fn with<T: Send>(work: impl FnOnce(&Self) -> T + Send) -> io::Result<T> {
        Space::new()?.within(|| Self::start().map(|samba| work(&samba)))?
    }

    /// Access as the domain's administrator.
    pub fn tools(&self) -> &LdapTools {
        &self.tools
    }

    /// Path of smb.conf(5), which `samba-tool` takes from `SMB_CONF_PATH`.
    pub fn conf(&self) -> PathBuf {
        self.folder.path().join("etc/smb.conf")
    }

    /// LDIF line that sets a password: in quotes, as UTF-16.
    pub fn password_line(password: &str) -> String {
        let quoted = format!("\"{password}\"");
        let bytes: Vec<u8> = quoted.encode_utf16().flat_map(u16::to_le_bytes).collect();
        format!("unicodePwd:: {}\n", BASE64.encode(bytes))
    }

    fn start() -> io::Result<Self> {
        let folder = tempfile::Builder::new().prefix("samba-").tempdir()?;
        let path = |name: &str| folder.path().join(name);
        let authority = Authority::make(&path("tls"))?;
        let (ca, certificate) = (authority.certificate(), authority.sign(&["127.0.0.1"])?);
        // Samba refuses a key that others can read.
        fs::set_permissions(&certificate.key, fs::Permissions::from_mode(0o600))?;
        fs::create_dir(path("run"))?;
        let template = configuration(folder.path(), &ca, &certificate);
        fs::write(path("template.conf"), template)?;
        output(
            Command::new("samba-tool")
                .args(["domain", "provision", "--server-role=dc"])
                .args(["--realm=AD.EXAMPLE.ORG", "--domain=EXAMPLE"])
                .args(["--host-name=dc1", "--dns-backend=NONE"])
                .args(["--adminpass", ADMIN_PASSWORD, "--configfile"])
                .arg(path("template.conf"))
                .arg("--targetdir")
                .arg(folder.path()),
        )?;

        let log = File::create(path("output.log"))?;
        let child = Command::new("/usr/sbin/samba")
            .args(["--interactive", "--model=single", "--configfile"])
            .arg(path("etc/smb.conf"))
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()?;
        let samba = Self {
            _guard: Guard::new(child.id(), Some(folder.path()))?,
            child,
            tools: LdapTools {
                url: "ldaps://127.0.0.1".to_owned(),
                ca,
                admin: ADMIN,
                password: ADMIN_PASSWORD,
            },
            folder,
        };
        let answers = || samba.tools.bind(ADMIN, ADMIN_PASSWORD).is_ok();
        if let Err(error) = wait_until(START_TIMEOUT, "Samba to answer", answers) {
            let log = fs::read_to_string(samba.folder.path().join("output.log"))?;
            return Err(io::Error::other(format!("{error}\n{log}")));
        }
        Ok(samba)
    }
}

impl Drop for Samba {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Settings that provisioning completes. By default, the previous password binds for an hour.
fn configuration(folder: &Path, ca: &Path, certificate: &ServerCertificate) -> String {
    let (folder, ca) = (folder.display(), ca.display());
    let (chain, key) = (certificate.chain.display(), certificate.key.display());
    format!(
        "[global]
netbios name = DC1
realm = AD.EXAMPLE.ORG
workgroup = EXAMPLE
server role = active directory domain controller
server services = ldap
interfaces = 127.0.0.1
bind interfaces only = yes
old password allowed period = 0
pid directory = {folder}/run
ncalrpc dir = {folder}/run/ncalrpc
winbindd socket directory = {folder}/run/winbindd
log file = {folder}/samba.log
tls cafile = {ca}
tls certfile = {chain}
tls keyfile = {key}
"
    )
}
