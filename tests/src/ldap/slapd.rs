//! OpenLDAP's slapd, with the schemas, access rules and size limit of a new Debian installation.

use std::fs::{self, File};
use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, getegid, geteuid, kill_process};
use tempfile::TempDir;

use super::tools::{LdapTools, output};
use crate::cluster::ServerCertificate;
use crate::harness::{Guard, HeldPorts, wait_until};
use crate::outside::Authority;

const START_TIMEOUT: Duration = Duration::from_secs(60);
const ADMIN: &str = "cn=admin,dc=example,dc=org";
const ADMIN_PASSWORD: &str = "admin-secret";

/// Entries that every tree begins with.
const TOP: &str = "\
dn: dc=example,dc=org
objectClass: domain

dn: ou=people,dc=example,dc=org
objectClass: organizationalUnit

dn: ou=groups,dc=example,dc=org
objectClass: organizationalUnit

dn: cn=reader,dc=example,dc=org
objectClass: person
sn: reader
userPassword: reader-secret

";

/// Options of a start.
#[derive(Debug, Clone, Copy, Default)]
pub struct SlapdOptions<'a> {
    /// Further global lines of slapd.conf(5), such as schemas.
    pub global: &'a str,
    /// Further lines for the database, such as limits.
    pub database: &'a str,
    /// Entries in LDIF, below [`Slapd::BASE`], `ou=people` or `ou=groups`.
    pub entries: &'a str,
}

/// A running slapd. Killed when dropped.
pub struct Slapd {
    child: Child,
    tools: LdapTools,
    certificate: ServerCertificate,
    global: String,
    database: String,
    ports: HeldPorts,
    _guard: Guard,
    folder: TempDir,
}

impl Slapd {
    /// Suffix of the tree.
    pub const BASE: &str = "dc=example,dc=org";
    /// Bind DN of a service account, to which the size limit applies.
    pub const READER: &str = "cn=reader,dc=example,dc=org";
    /// Password of the service account.
    pub const READER_PASSWORD: &str = "reader-secret";

    /// Starts a server, with and without TLS.
    pub fn start(options: SlapdOptions<'_>) -> io::Result<Self> {
        let folder = tempfile::Builder::new().prefix("slapd-").tempdir()?;
        let authority = Authority::make(folder.path())?;
        let certificate = authority.sign(&["localhost", "127.0.0.1"])?;
        let entries = &format!("{TOP}{}", options.entries);
        let options = SlapdOptions { entries, ..options };
        Self::launch(folder, options, authority.certificate(), certificate)
    }

    /// Starts a second server with the same entries, IDs and certificate. Later changes are not
    /// replicated.
    pub fn start_replica(&self) -> io::Result<Self> {
        let mut slapcat = Command::new("/usr/sbin/slapcat");
        let options = SlapdOptions {
            global: &self.global,
            database: &self.database,
            entries: &output(slapcat.arg("-f").arg(self.path("slapd.conf")))?,
        };
        let folder = tempfile::Builder::new().prefix("slapd-").tempdir()?;
        let ca = self.tools.ca.clone();
        Self::launch(folder, options, ca, self.certificate.clone())
    }

    /// LDIF of `uid=UID,ou=people` with the password `UID-secret`, and with further lines.
    pub fn person(uid: &str, mail: &str, more: &str) -> String {
        format!(
            "dn: {}\nobjectClass: inetOrgPerson\nuid: {uid}\ncn: {uid}\nsn: {uid}\nmail: {mail}\n\
             userPassword: {uid}-secret\n{more}\n",
            Self::person_dn(uid)
        )
    }

    /// Distinguished name of a [`Slapd::person`].
    pub fn person_dn(uid: &str) -> String {
        format!("uid={uid},ou=people,{}", Self::BASE)
    }

    /// LDIF of `cn=NAME,ou=groups`, whose members are distinguished names.
    pub fn group(name: &str, mail: Option<&str>, members: &[String]) -> String {
        let dn = Self::group_dn(name);
        let mut ldif = format!("dn: {dn}\nobjectClass: groupOfNames\ncn: {name}\n");
        ldif.extend(mail.map(|mail| format!("objectClass: extensibleObject\nmail: {mail}\n")));
        ldif.extend(members.iter().map(|member| format!("member: {member}\n")));
        ldif + "\n"
    }

    /// Distinguished name of a [`Slapd::group`].
    pub fn group_dn(name: &str) -> String {
        format!("cn={name},ou=groups,{}", Self::BASE)
    }

    /// Access as the administrator.
    pub fn tools(&self) -> &LdapTools {
        &self.tools
    }

    /// URL of the port without TLS, which offers StartTLS.
    pub fn ldap_url(&self) -> String {
        format!("ldap://127.0.0.1:{}", self.ports.base)
    }

    /// URL of the port with TLS.
    pub fn ldaps_url(&self) -> String {
        self.tools.url.clone()
    }

    /// URL of the Unix socket, at which this process's user may change `cn=config`.
    pub fn ldapi_url(&self) -> String {
        ldapi_url(self.folder.path())
    }

    /// Section `[ldap]` of a node that reads these URLs as the service account, and trusts this CA.
    /// The node syncs only when told to.
    pub fn settings(&self, preset: &str, urls: &[String], ca: Option<&Path>) -> String {
        let mut text = format!(
            "[ldap]\npreset = {preset:?}\nurls = {urls:?}\nbase_dn = {:?}\nbind_dn = {:?}\n\
             bind_password_file = {:?}\nsync_interval = \"1d\"\n",
            Self::BASE,
            Self::READER,
            self.path("reader-password"),
        );
        text.extend(ca.map(|ca| format!("ca_file = {ca:?}\n")));
        text
    }

    /// Sets the service account's limits, such as `size=3`, on the running server.
    pub fn set_limits(&self, limits: &str) -> io::Result<()> {
        let ldif = format!(
            "dn: olcDatabase={{1}}mdb,cn=config\nchangetype: modify\nreplace: olcLimits\n\
             olcLimits: dn.exact=\"{}\" {limits}\n",
            Self::READER
        );
        fs::write(self.path("limits.ldif"), ldif)?;
        let mut command = Command::new("ldapmodify");
        command.args(["-Y", "EXTERNAL", "-H", &self.ldapi_url(), "-f"]);
        output(command.arg(self.path("limits.ldif"))).map(drop)
    }

    /// Log with a line for each request and each result.
    pub fn log(&self) -> io::Result<String> {
        Ok(String::from_utf8_lossy(&fs::read(self.path("slapd.log"))?).into_owned())
    }

    /// Number of bind requests so far, successful or not, whose DN begins with this text.
    pub fn binds(&self, dn: &str) -> io::Result<usize> {
        let request = format!(" BIND dn=\"{dn}");
        let is_request = |line: &&str| line.contains(&request) && line.contains(" method=");
        Ok(self.log()?.lines().filter(is_request).count())
    }

    /// Stops the process: the kernel still accepts connections, and nothing answers.
    pub fn hang(&self) -> io::Result<()> {
        kill_process(Pid::from_child(&self.child), Signal::STOP)?;
        let threads = format!("/proc/{}/task", self.child.id());
        let runs = |thread: fs::DirEntry| {
            let status = fs::read_to_string(thread.path().join("status"));
            status.is_ok_and(|status| !status.contains("(stopped)"))
        };
        wait_until(START_TIMEOUT, "slapd to stop", || {
            fs::read_dir(&threads).is_ok_and(|threads| !threads.flatten().any(runs))
        })
    }

    /// Continues the process after [`Slapd::hang`].
    pub fn resume(&self) -> io::Result<()> {
        Ok(kill_process(Pid::from_child(&self.child), Signal::CONT)?)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn launch(
        folder: TempDir,
        options: SlapdOptions<'_>,
        ca: PathBuf,
        certificate: ServerCertificate,
    ) -> io::Result<Self> {
        let path = |name: &str| folder.path().join(name);
        let (conf, entries) = (path("slapd.conf"), path("entries.ldif"));
        fs::write(&conf, configuration(folder.path(), options, &certificate))?;
        fs::write(&entries, options.entries)?;
        fs::write(path("reader-password"), Self::READER_PASSWORD)?;
        let mut slapadd = Command::new("/usr/sbin/slapadd");
        // Not with -q, which misreads an attribute whose values are not on adjacent lines.
        output(slapadd.arg("-f").arg(&conf).arg("-l").arg(entries))?;

        let ports = HeldPorts::take(2)?;
        let url = format!("ldaps://127.0.0.1:{}", ports.base + 1);
        let (port, socket) = (ports.base, ldapi_url(folder.path()));
        let child = Command::new("/usr/sbin/slapd")
            .args(["-d", "stats", "-f"])
            .arg(conf)
            .args(["-h", &format!("ldap://127.0.0.1:{port} {url} {socket}")])
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(path("slapd.log"))?)
            .spawn()?;
        let slapd = Self {
            _guard: Guard::new(child.id(), Some(folder.path()))?,
            child,
            tools: LdapTools { url, ca, admin: ADMIN, password: ADMIN_PASSWORD },
            certificate,
            global: options.global.to_owned(),
            database: options.database.to_owned(),
            ports,
            folder,
        };
        let answers = || slapd.tools.bind(ADMIN, ADMIN_PASSWORD).is_ok();
        match wait_until(START_TIMEOUT, "slapd to answer", answers) {
            Ok(()) => Ok(slapd),
            Err(error) => Err(io::Error::other(format!("{error}\n{}", slapd.log()?))),
        }
    }
}

impl Drop for Slapd {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn ldapi_url(folder: &Path) -> String {
    let socket = folder.join("ldapi").display().to_string();
    format!("ldapi://{}", socket.replace('/', "%2F"))
}

fn configuration(
    folder: &Path,
    options: SlapdOptions<'_>,
    certificate: &ServerCertificate,
) -> String {
    let (global, database, folder) = (options.global, options.database, folder.display());
    let (chain, key) = (certificate.chain.display(), certificate.key.display());
    let (uid, gid) = (geteuid().as_raw(), getegid().as_raw());
    format!(
        "include /etc/ldap/schema/core.schema
include /etc/ldap/schema/cosine.schema
include /etc/ldap/schema/nis.schema
include /etc/ldap/schema/inetorgperson.schema
modulepath /usr/lib/ldap
moduleload back_mdb
TLSCertificateFile {chain}
TLSCertificateKeyFile {key}
sizelimit 500
{global}

database config
access to * by dn.exact=gidNumber={gid}+uidNumber={uid},cn=peercred,cn=external,cn=auth manage

database mdb
suffix dc=example,dc=org
rootdn {ADMIN}
rootpw {ADMIN_PASSWORD}
directory {folder}
maxsize 1073741824
dbnosync
index objectClass,cn,uid,member,memberUid eq
access to attrs=userPassword by self write by anonymous auth by * none
access to attrs=shadowLastChange by self write by * read
access to * by * read
{database}
"
    )
}
