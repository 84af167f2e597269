//! Cyrus IMAP with JMAP on loopback ports, with its programs, configuration and mail under one folder.
//!
//! Debian's packages are unpacked and not installed: their installation would remove Dovecot, which the other
//! benchmarks need, and start a server. Settings that concern durability have their defaults.

use std::env::consts::ARCH;
use std::fs::{self, File, FileTimes};
use std::io::{self, Write};
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, SystemTime};

use mailrook_tests::client::{Imap, wire_error};
use mailrook_tests::harness::{Account, Guard, ProcessTree, free_ports, wait_for_port};
use mailrook_tests::peer::{MAIL_UID, certificates, end, run_command, unpack_packages};
use rustix::process::{Signal, geteuid};

use super::client::Jmap;
use super::{DatedMessage, MailServer};

/// Packages with the servers and with the tool for passwords. apt-get adds the libraries that the machine lacks.
const PACKAGES: [&str; 3] = ["cyrus-imapd", "cyrus-caldav", "sasl2-bin"];
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// A running Cyrus with one account. Stopped when dropped.
pub(super) struct Cyrus {
    folder: PathBuf,
    account: Account,
    imap: u16,
    https: u16,
    master: Option<Child>,
    /// Stops it if this process dies first.
    guard: Option<Guard>,
}

impl Cyrus {
    /// Fetches the programs, and starts the server under an empty folder.
    pub(super) fn start(folder: &Path) -> io::Result<Cyrus> {
        if !geteuid().is_root() {
            return Err(io::Error::other("Cyrus starts as root only"));
        }
        let ports = free_ports(2)?;
        let mut cyrus = Cyrus {
            folder: folder.to_owned(),
            account: Account {
                user: "user1@example.test".to_owned(),
                password: "secret-1".to_owned(),
            },
            imap: ports[0],
            https: ports[1],
            master: None,
            guard: None,
        };
        fs::create_dir_all(folder)?;
        unpack_packages(&cyrus.programs(), &PACKAGES)?;
        // Cyrus makes none of them itself. Without `db` it repairs its databases at each start of a process.
        for sub in ["etc", "lib/db", "lib/log", "lib/socket", "spool", "proc", "lock", "tmp"] {
            fs::create_dir_all(folder.join(sub))?;
        }
        certificates(&folder.join("etc"))?;
        fs::write(folder.join("etc/imapd.conf"), cyrus.imapd_conf())?;
        fs::write(folder.join("etc/cyrus.conf"), cyrus.cyrus_conf())?;
        cyrus.set_password()?;
        let owned = run_command(
            Command::new("/bin/chown")
                .arg("-R")
                .arg(format!("{MAIL_UID}:{MAIL_UID}"))
                .args(["etc", "lib", "spool", "proc", "lock", "tmp"])
                .current_dir(folder),
        );
        owned?;
        fs::set_permissions(folder, fs::Permissions::from_mode(0o755))?;
        cyrus.launch()?;
        Ok(cyrus)
    }

    /// Version of its package.
    pub(super) fn version(&self) -> io::Result<String> {
        for package in fs::read_dir(self.programs().join("packages"))? {
            let name = package?.file_name().to_string_lossy().into_owned();
            if let Some(version) = name.strip_prefix("cyrus-imapd_") {
                return Ok(version.split('_').next().unwrap_or_default().to_owned());
            }
        }
        Err(io::Error::other("no package of Cyrus"))
    }

    fn programs(&self) -> PathBuf {
        self.folder.join("programs")
    }

    /// A command with one of the unpacked programs, as the user that owns the mail.
    fn command(&self, program: &str) -> Command {
        let programs = self.programs();
        let libraries = ["usr/lib", "lib"].map(|lib| {
            let folder = programs.join(lib).join(format!("{ARCH}-linux-gnu"));
            folder.display().to_string()
        });
        let mut command = Command::new(programs.join(program));
        command
            .env("LD_LIBRARY_PATH", libraries.join(":"))
            .env("CYRUS_USER", "mail")
            .stdin(Stdio::null());
        command
    }

    /// An administrative command of Cyrus.
    fn tool(&self, name: &str) -> Command {
        let mut command = self.command(&format!("usr/lib/cyrus/bin/{name}"));
        command.arg("-C").arg(self.folder.join("etc/imapd.conf"));
        command
    }

    fn set_password(&self) -> io::Result<()> {
        let (user, domain) = self.account.user.split_once('@').unwrap_or_default();
        let mut command = self.command("usr/sbin/saslpasswd2");
        command.args(["-p", "-c", "-u", domain, "-f"]);
        command.arg(self.folder.join("etc/sasldb2")).arg(user);
        let mut child = command.stdin(Stdio::piped()).spawn()?;
        if let Some(mut input) = child.stdin.take() {
            input.write_all(self.account.password.as_bytes())?;
        }
        match child.wait()?.success() {
            true => Ok(()),
            false => Err(io::Error::other("saslpasswd2 failed")),
        }
    }

    fn launch(&mut self) -> io::Result<()> {
        let log = File::options().create(true).append(true).open(self.folder.join("stderr.log"))?;
        let master = self
            .tool("master")
            .arg("-D")
            .arg("-M")
            .arg(self.folder.join("etc/cyrus.conf"))
            .arg("-p")
            .arg(self.folder.join("master.pid"))
            .stdout(log.try_clone()?)
            .stderr(log)
            .process_group(0)
            .spawn()?;
        self.guard = Some(Guard::new(master.id(), None)?);
        self.master = Some(master);
        for port in [self.imap, self.https] {
            wait_for_port(port, START_TIMEOUT)?;
        }
        Ok(())
    }

    fn stop(&mut self) -> io::Result<()> {
        self.guard = None;
        match self.master.take() {
            Some(master) => end(master, Signal::TERM),
            None => Ok(()),
        }
    }

    fn imapd_conf(&self) -> String {
        let folder = self.folder.display();
        format!(
            "configdirectory: {folder}/lib\npartition-default: {folder}/spool\ndefaultpartition: default\n\
             proc_path: {folder}/proc\nmboxname_lockpath: {folder}/lock\ntemp_path: {folder}/tmp\n\
             cyrus_user: mail\nservername: localhost\nvirtdomains: userid\ndefaultdomain: localhost\n\
             unixhierarchysep: yes\naltnamespace: yes\nautocreate_quota: 0\nallowplaintext: yes\n\
             sasl_pwcheck_method: auxprop\nsasl_auxprop_plugin: sasldb\nsasl_sasldb_path: {folder}/etc/sasldb2\n\
             sasl_mech_list: PLAIN\ntls_server_cert: {folder}/etc/cert.pem\ntls_server_key: {folder}/etc/key.pem\n\
             httpmodules: jmap\nconversations: yes\n"
        )
    }

    fn cyrus_conf(&self) -> String {
        let (imap, https) = (self.imap, self.https);
        let config = self.folder.join("etc/imapd.conf");
        let bin = self.programs().join("usr/lib/cyrus/bin");
        let (bin, config) = (bin.display(), config.display());
        // Each entry needs a line of its own.
        format!(
            "START {{\n recover cmd=\"{bin}/ctl_cyrusdb -C {config} -r\"\n}}\nSERVICES {{\n \
             imap cmd=\"{bin}/imapd -C {config}\" listen=\"127.0.0.1:{imap}\" proto=\"tcp4\" prefork=1\n \
             https cmd=\"{bin}/httpd -s -C {config}\" listen=\"127.0.0.1:{https}\" proto=\"tcp4\" prefork=1\n}}\n\
             EVENTS {{\n checkpoint cmd=\"{bin}/ctl_cyrusdb -C {config} -c\" period=30\n}}\n"
        )
    }
}

impl MailServer for Cyrus {
    fn name(&self) -> &'static str {
        "Cyrus"
    }

    /// Writes the messages into the mailbox's folder, and lets Cyrus index them: it takes 15 ms to append one.
    fn fill(&mut self, messages: &mut dyn Iterator<Item = DatedMessage>) -> io::Result<()> {
        // The first login makes the mailbox.
        self.imap()?.ok("SELECT INBOX")?;
        let mailbox = format!("user/{}", self.account.user);
        let output = self.tool("mbpath").arg(&mailbox).output()?;
        let folder = String::from_utf8_lossy(&output.stdout).trim().to_owned();
        if folder.is_empty() {
            return Err(wire_error("Cyrus has made no mailbox"));
        }
        for (uid, message) in (1..).zip(messages) {
            let path = Path::new(&folder).join(format!("{uid}."));
            let mut file = File::create(&path)?;
            file.write_all(&message.bytes)?;
            // It becomes the message's INTERNALDATE.
            let received = SystemTime::UNIX_EPOCH + Duration::from_secs(message.received);
            file.set_times(FileTimes::new().set_modified(received))?;
            chown(&path, Some(MAIL_UID), Some(MAIL_UID))?;
        }
        run_command(self.tool("reconstruct").arg("-q").arg(&mailbox))
    }

    fn restart(&mut self) -> io::Result<()> {
        self.stop()?;
        self.launch()
    }

    fn imap(&self) -> io::Result<Imap> {
        Imap::login(self.imap, &self.account.user, &self.account.password)
    }

    fn jmap(&self) -> io::Result<Jmap> {
        let ca = self.folder.join("etc/ca.pem");
        Jmap::connect(self.https, &ca, "/jmap/", &self.account)
    }

    fn processes(&self) -> ProcessTree {
        ProcessTree::new(self.master.iter().map(Child::id).collect())
    }
}

impl Drop for Cyrus {
    fn drop(&mut self) {
        let _ = self.stop();
    }
}
