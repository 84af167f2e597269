//! Debian's Postfix with its own configuration, queue and port, and with OpenDKIM if it should
//! sign.
//!
//! As a remote it accepts mail for its domain into one maildir, and sends the mail of clients on
//! its loopback. As a relay it sends everything to one host, and stores nothing.

use std::fs;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::process::geteuid;

use super::services::Services;
use crate::cluster::{ServerCertificate, Space};
use crate::harness::ProcessTree;
use crate::peer::uid_of;

/// User ID that owns the received mail: `mail` on every Debian system (base-passwd: uid and gid 8).
const MAIL_UID: u32 = 8;
/// Port of OpenDKIM, within Postfix's own network.
const SIGNER_PORT: u16 = 8891;
/// DKIM selector.
const SELECTOR: &str = "outside";
const PROGRAMS: [(&str, &str); 2] =
    [("/usr/sbin/postfix", "postfix"), ("/usr/sbin/opendkim", "opendkim")];

/// Options of a Postfix server.
pub struct PostfixOptions<'a> {
    /// Folder of all its files, which everyone may enter.
    pub folder: &'a Path,
    /// Its network, whose `/etc/resolv.conf` names the DNS server.
    pub space: &'a Arc<Space>,
    /// Address to listen at, beside the loopback's port 25.
    pub listen: SocketAddr,
    /// Host name, such as `mx.remote.example`: it accepts mail for the domain after the first dot.
    pub hostname: &'a str,
    /// Certificate; without one it offers no TLS.
    pub certificate: Option<&'a ServerCertificate>,
    /// Authority that must have signed the certificates of receiving hosts; without one they are
    /// not verified.
    pub trusted: Option<&'a Path>,
    /// DNS server with the DKIM keys, as OpenDKIM has its own resolver; without one it neither
    /// signs nor verifies.
    pub keys: Option<Ipv4Addr>,
    /// Additional lines for `main.cf`.
    pub more: &'a str,
}

/// A running Postfix server. Stopped when dropped.
pub struct Postfix {
    folder: PathBuf,
    space: Arc<Space>,
    domain: String,
    services: Services,
}

/// Fails with the names of missing packages.
fn installed() -> io::Result<()> {
    let missing = PROGRAMS.iter().filter(|(path, _)| !Path::new(path).exists());
    let packages: Vec<&str> = missing.map(|(_, package)| *package).collect();
    if packages.is_empty() {
        return Ok(());
    }
    Err(io::Error::other(format!("missing; as root: apt-get install {}", packages.join(" "))))
}

impl Postfix {
    /// Starts the server, and waits until it listens.
    pub fn start(options: &PostfixOptions) -> io::Result<Self> {
        installed()?;
        if !geteuid().is_root() {
            return Err(io::Error::other("Postfix starts as root only"));
        }
        let folder = options.folder;
        for sub in ["", "etc", "queue", "lib", "mail"] {
            fs::create_dir_all(folder.join(sub))?;
            // Its unprivileged processes must be able to enter it.
            fs::set_permissions(folder.join(sub), fs::Permissions::from_mode(0o755))?;
        }
        chown(folder.join("mail"), Some(MAIL_UID), Some(MAIL_UID))?;
        chown(folder.join("lib"), Some(uid_of("postfix")?), None)?;
        fs::write(folder.join("etc/main.cf"), main_cf(options))?;
        fs::write(folder.join("etc/master.cf"), master_cf(options.listen.port()))?;
        let domain = options.hostname.split_once('.').map_or("", |(_, d)| d);
        let mut postfix = Self {
            folder: folder.to_owned(),
            space: Arc::clone(options.space),
            domain: domain.to_owned(),
            services: Services::new(options.space, folder)?,
        };
        if let Some(dns) = options.keys {
            postfix.start_signer(dns)?;
        }
        postfix.start_master(options)?;
        Ok(postfix)
    }

    fn start_signer(&mut self, dns: Ipv4Addr) -> io::Result<()> {
        let (folder, domain) = (self.folder.display(), &self.domain);
        let make = format!("openssl genrsa -traditional -out {folder}/etc/dkim.key 2048");
        self.space.run(&["sh", "-c", &make])?;
        let conf = format!(
            "Syslog no\nBackground no\nMode sv\nCanonicalization relaxed/simple\nDomain {domain}\nSelector {SELECTOR}\n\
             KeyFile {folder}/etc/dkim.key\nRequireSafeKeys no\nSocket inet:{SIGNER_PORT}@127.0.0.1\nInternalHosts 127.0.0.1\n\
             AuthservID {domain}\nAlwaysAddARHeader yes\nNameservers {dns}\n\
             ResolverConfiguration {folder}/etc/unbound.conf\n"
        );
        // By default its resolver answers that nothing exists below `test` (RFC 6761 §6.2).
        let resolver = "server:\n  local-zone: \"test.\" nodefault\n";
        fs::write(self.folder.join("etc/unbound.conf"), resolver)?;
        let file = self.folder.join("etc/opendkim.conf");
        fs::write(&file, conf)?;
        let mut signer = self.space.command("/usr/sbin/opendkim");
        signer.args(["-f", "-x"]).arg(file);
        self.services.launch(signer)?;
        self.services.wait_for(([127, 0, 0, 1], SIGNER_PORT).into())
    }

    fn start_master(&mut self, options: &PostfixOptions) -> io::Result<()> {
        let config = self.folder.join("etc");
        let text = config.to_string_lossy().into_owned();
        self.space.run(&["postfix", "-c", &text, "check"])?;
        let mut master = self.space.command("/usr/lib/postfix/sbin/master");
        master.args(["-d", "-c"]).arg(&config).env("MAIL_CONFIG", &config);
        self.services.launch(master)?;
        self.services.wait_for(options.listen)
    }

    /// DNS record of the DKIM key, as a line for [`super::Dns::add`].
    pub fn dkim_record(&self) -> io::Result<String> {
        let key = self.folder.join("etc/dkim.key");
        let script = format!(
            "openssl rsa -in {} -pubout -outform DER 2>/dev/null | base64 -w0",
            key.display()
        );
        let public = self.space.run(&["sh", "-c", &script])?;
        let name = format!("{SELECTOR}._domainkey.{}", self.domain);
        Ok(format!("{name} TXT v=DKIM1; k=rsa; p={}", public.trim()))
    }

    /// Sends deferred mail at once. By itself it does so only now and then, however short its
    /// intervals are.
    pub fn flush(&self) -> io::Result<()> {
        let config = self.folder.join("etc");
        let words = ["postqueue", "-c", &config.to_string_lossy(), "-f"];
        self.space.run(&words).map(drop)
    }

    /// Received messages, in no order.
    pub fn mail(&self) -> io::Result<Vec<String>> {
        let folder = self.folder.join("mail/inbox/new");
        if !folder.exists() {
            return Ok(Vec::new());
        }
        let read = |entry: io::Result<fs::DirEntry>| {
            let bytes = fs::read(entry?.path())?;
            Ok(String::from_utf8_lossy(&bytes).into_owned())
        };
        fs::read_dir(folder)?.map(read).collect()
    }

    /// Number of received messages.
    pub fn mail_count(&self) -> io::Result<usize> {
        match fs::read_dir(self.folder.join("mail/inbox/new")) {
            Ok(entries) => Ok(entries.count()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
            Err(error) => Err(error),
        }
    }

    /// Processes of the server.
    pub fn processes(&self) -> ProcessTree {
        self.services.processes()
    }

    /// End of its log.
    pub fn log_tail(&self) -> String {
        let text = fs::read(self.folder.join("postfix.log")).unwrap_or_default();
        let text = String::from_utf8_lossy(&text).into_owned() + &self.services.said();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(60)..].join("\n")
    }
}

/// Unfolded value of a message's first header field with this name; empty if there is none.
pub(super) fn field(message: &str, name: &str) -> String {
    let head = message.lines().take_while(|line| !line.is_empty());
    let mut value: Option<String> = None;
    for line in head {
        match &mut value {
            Some(value) if line.starts_with([' ', '\t']) => value.push_str(line),
            Some(_) => break,
            None => {
                let (field, rest) = line.split_once(':').unwrap_or_default();
                value = field.eq_ignore_ascii_case(name).then(|| rest.to_owned());
            }
        }
    }
    value.unwrap_or_default().trim().to_owned()
}

fn main_cf(options: &PostfixOptions) -> String {
    let PostfixOptions { hostname, more, .. } = options;
    let (folder, listen) = (options.folder.display(), options.listen.ip());
    let domain = hostname.split_once('.').map_or("", |(_, domain)| domain);
    let mut text = format!(
        "compatibility_level = 3.6\nqueue_directory = {folder}/queue\ndata_directory = {folder}/lib\n\
         command_directory = /usr/sbin\ndaemon_directory = /usr/lib/postfix/sbin\nmail_owner = postfix\n\
         maillog_file = {folder}/postfix.log\nmaillog_file_prefixes = {folder}\n\
         myhostname = {hostname}\nmydestination =\ninet_interfaces = {listen}, 127.0.0.1\ninet_protocols = ipv4\n\
         mynetworks = 127.0.0.0/8\nsmtpd_relay_restrictions = permit_mynetworks, reject_unauth_destination\n\
         virtual_mailbox_domains = {domain}\nvirtual_mailbox_base = {folder}/mail\nvirtual_mailbox_maps = static:inbox/\n\
         virtual_uid_maps = static:{MAIL_UID}\nvirtual_gid_maps = static:{MAIL_UID}\nvirtual_minimum_uid = {MAIL_UID}\n\
         virtual_transport = virtual\nalias_maps =\nalias_database =\nqueue_run_delay = 1s\nminimal_backoff_time = 1s\n\
         maximal_backoff_time = 2s\n"
    );
    if let Some(ServerCertificate { chain, key }) = options.certificate {
        let (chain, key) = (chain.display(), key.display());
        text += &format!(
            "smtpd_tls_security_level = may\nsmtpd_tls_cert_file = {chain}\nsmtpd_tls_key_file = {key}\n\
             smtpd_tls_received_header = yes\nsmtp_tls_loglevel = 1\n"
        );
    }
    if let Some(trusted) = options.trusted {
        let trusted = trusted.display();
        text += &format!("smtp_tls_security_level = verify\nsmtp_tls_CAfile = {trusted}\n");
    }
    if options.keys.is_some() {
        let signer = format!("inet:127.0.0.1:{SIGNER_PORT}");
        text += &format!(
            "smtpd_milters = {signer}\nnon_smtpd_milters = {signer}\nmilter_default_action = tempfail\n"
        );
    }
    text + more
}

fn master_cf(port: u16) -> String {
    format!(
        "{port} inet n - n - - smtpd\npickup unix n - n 60 1 pickup\ncleanup unix n - n - 0 cleanup\nqmgr unix n - n 300 1 qmgr\n\
         tlsmgr unix - - n 1000? 1 tlsmgr\nrewrite unix - - n - - trivial-rewrite\nbounce unix - - n - 0 bounce\n\
         defer unix - - n - 0 bounce\ntrace unix - - n - 0 bounce\nverify unix - - n - 1 verify\n\
         flush unix n - n 1000? 0 flush\nproxymap unix - - n - - proxymap\nproxywrite unix - - n - 1 proxymap\n\
         smtp unix - - n - - smtp\nrelay unix - - n - - smtp\nshowq unix n - n - - showq\nerror unix - - n - - error\n\
         retry unix - - n - - error\ndiscard unix - - n - - discard\nvirtual unix - n n - - virtual\n\
         anvil unix - - n - 1 anvil\nscache unix - - n - 1 scache\npostlog unix-dgram n - n - 1 postlogd\n"
    )
}
