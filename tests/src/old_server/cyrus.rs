//! Debian's Cyrus, unpacked beside the installed Dovecot.

use std::env::consts::ARCH;
use std::fs;
use std::io::{self, Write};
use std::path::Path;
use std::process::{Command, Stdio};

use super::{MASTER_PASSWORD, MASTER_USER, OldServer, create_owned, programs};
use crate::client::{Imap, quoted};
use crate::peer::{MAIL_UID, run_command};

const PACKAGES: [&str; 3] = ["cyrus-imapd", "cyrus-pop3d", "sasl2-bin"];

pub(super) fn configure(server: &OldServer) -> io::Result<()> {
    let programs = programs("cyrus", &PACKAGES)?;
    for name in ["lib", "lib/db", "lib/log", "lib/socket", "proc", "lock", "tmp", "sieve"] {
        create_owned(&server.path(name))?;
    }
    fs::write(server.path("etc/imapd.conf"), imapd_conf(server))?;
    fs::write(server.path("etc/cyrus.conf"), cyrus_conf(server, &programs))?;
    let accounts = server.accounts().iter();
    let logins = accounts.map(|account| (&*account.user, &*account.password));
    for (login, password) in logins.chain([(MASTER_USER, MASTER_PASSWORD)]) {
        let (user, realm) = login.split_once('@').unwrap_or((login, "localhost"));
        let mut command = command(&programs, "usr/sbin/saslpasswd2");
        command.args(["-p", "-c", "-u", realm, "-f"]);
        command.arg(server.path("etc/sasldb2")).arg(user);
        let mut child = command.stdin(Stdio::piped()).spawn()?;
        if let Some(mut input) = child.stdin.take() {
            input.write_all(password.as_bytes())?;
        }
        if !child.wait()?.success() {
            return Err(io::Error::other("saslpasswd2 failed"));
        }
    }
    let mut chown = Command::new("/bin/chown");
    run_command(chown.args(["-R", &MAIL_UID.to_string()]).arg(server.path("etc")))
}

pub(super) fn master(server: &OldServer) -> io::Result<Command> {
    let mut master = command(&programs("cyrus", &PACKAGES)?, "usr/lib/cyrus/bin/master");
    master.arg("-D").arg("-C").arg(server.path("etc/imapd.conf"));
    master.arg("-M").arg(server.path("etc/cyrus.conf"));
    master.arg("-p").arg(server.path("master.pid"));
    Ok(master)
}

pub(super) fn create_inboxes(server: &OldServer) -> io::Result<()> {
    let mut admin = Imap::login(server.ports.imap, MASTER_USER, MASTER_PASSWORD)?;
    let namespace = admin.ok("NAMESPACE")?.lines().concat();
    let delimiter = if namespace.contains("\"/\"") { '/' } else { '.' };
    for account in server.accounts() {
        let inbox = quoted(&format!("user{delimiter}{}", account.user));
        admin.ok(&format!("CREATE {inbox}"))?;
    }
    admin.logout()
}

fn command(programs: &Path, program: &str) -> Command {
    let libraries =
        ["usr/lib", "lib"].map(|lib| format!("{}/{lib}/{ARCH}-linux-gnu", programs.display()));
    let mut command = Command::new(programs.join(program));
    command.env("LD_LIBRARY_PATH", libraries.join(":")).env("CYRUS_USER", "mail");
    command
}

fn imapd_conf(server: &OldServer) -> String {
    let (folder, more) = (server.folder.path().display(), &server.options.more);
    let own = format!(
        "configdirectory: {folder}/lib
partition-default: {folder}/mail
defaultpartition: default
proc_path: {folder}/proc
mboxname_lockpath: {folder}/lock
temp_path: {folder}/tmp
sievedir: {folder}/sieve
cyrus_user: mail
servername: localhost
virtdomains: userid
defaultdomain: localhost
admins: {MASTER_USER}
unixhierarchysep: no
altnamespace: no
allowplaintext: yes
failedloginpause: 0
sasl_pwcheck_method: auxprop
sasl_auxprop_plugin: sasldb
sasl_sasldb_path: {folder}/etc/sasldb2
sasl_mech_list: PLAIN
tls_server_cert: {folder}/etc/cert.pem
tls_server_key: {folder}/etc/key.pem"
    );
    // Cyrus refuses an option that is given twice.
    let key = |line: &str| line.split(':').next().map(str::to_owned);
    let kept = own.lines().filter(|line| more.lines().all(|other| key(other) != key(line)));
    kept.chain(more.lines()).flat_map(|line| [line, "\n"]).collect()
}

fn cyrus_conf(server: &OldServer, programs: &Path) -> String {
    let (bin, config) = (programs.join("usr/lib/cyrus/bin"), server.path("etc/imapd.conf"));
    let (bin, config, ports) = (bin.display(), config.display(), server.ports);
    let mut text =
        format!("START {{\n recover cmd=\"{bin}/ctl_cyrusdb -C {config} -r\"\n}}\nSERVICES {{\n");
    for (name, program, port) in [
        ("imap", "imapd", ports.imap),
        ("imaps", "imapd -s", ports.imaps),
        ("pop3", "pop3d", ports.pop3),
        ("pop3s", "pop3d -s", ports.pop3s),
        ("lmtp", "lmtpd -a", ports.lmtp),
        ("sieve", "timsieved", ports.managesieve),
    ] {
        text += &format!(
            " {name} cmd=\"{bin}/{program} -C {config}\" listen=\"127.0.0.1:{port}\" proto=\"tcp4\"\n"
        );
    }
    text + "}\n"
}
