//! OpenLDAP's command-line clients, aimed at one server.

use std::fs;
use std::io;
use std::path::PathBuf;
use std::process::{Command, Stdio};

/// Access to an LDAP server as its administrator, over TLS.
#[derive(Debug, Clone)]
pub struct LdapTools {
    /// URL with an IP address: libldap replaces `localhost` by the host name, which the certificate
    /// lacks.
    pub url: String,
    /// Certificate of the server's CA.
    pub ca: PathBuf,
    /// Bind DN of the administrator.
    pub admin: &'static str,
    /// Password of the administrator.
    pub password: &'static str,
}

impl LdapTools {
    /// Applies LDIF records. A record without `changetype` adds an entry.
    pub fn modify(&self, ldif: &str) -> io::Result<()> {
        let file = tempfile::NamedTempFile::new()?;
        fs::write(&file, ldif)?;
        let mut command = self.command("ldapmodify", self.admin, self.password);
        output(command.args(["-a", "-f"]).arg(file.path())).map(drop)
    }

    /// Replaces the values of an attribute; without values, removes it.
    pub fn replace(&self, dn: &str, attribute: &str, values: &[&str]) -> io::Result<()> {
        let mut ldif = format!("dn: {dn}\nchangetype: modify\nreplace: {attribute}\n");
        ldif.extend(values.iter().map(|value| format!("{attribute}: {value}\n")));
        self.modify(&ldif)
    }

    /// Deletes an entry.
    pub fn delete(&self, dn: &str) -> io::Result<()> {
        self.modify(&format!("dn: {dn}\nchangetype: delete\n"))
    }

    /// Searches a subtree; returns LDIF with the attribute, and referrals as comments.
    pub fn search(&self, base: &str, filter: &str, attribute: &str) -> io::Result<String> {
        let mut command = self.command("ldapsearch", self.admin, self.password);
        output(command.args(["-LLL", "-o", "ldif-wrap=no", "-b", base, filter, attribute]))
    }

    /// Binds as someone else. The error quotes the server's refusal.
    pub fn bind(&self, dn: &str, password: &str) -> io::Result<()> {
        let mut command = self.command("ldapsearch", dn, password);
        output(command.args(["-b", "", "-s", "base", "dn"])).map(drop)
    }

    fn command(&self, program: &str, dn: &str, password: &str) -> Command {
        let mut command = Command::new(program);
        command.args(["-x", "-H", &self.url, "-D", dn, "-w", password]);
        command.env("LDAPTLS_CACERT", &self.ca);
        command
    }
}

/// Runs a command that must succeed, and returns its output.
pub(super) fn output(command: &mut Command) -> io::Result<String> {
    let output = command.stdin(Stdio::null()).output();
    let output = output.map_err(|error| io::Error::other(format!("{command:?}: {error}")))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let errors = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::other(format!("{command:?}: {}", errors.trim())))
}
