//! Options of `mailrook backend add` and `set`.

use std::{
    io::{self, IsTerminal},
    net::Ipv6Addr,
    path::{Path, PathBuf},
};

use clap::{ArgGroup, Args, builder::BoolishValueParser};
use mailrook_admin_api::{
    BackendChange, BackendDeliveryTarget, BackendLogin, BackendSecurity, BackendServer,
    ClientAddressMethod, Secret,
};
use mailrook_types::Domain;

use crate::{CliError, password::read_line};

/// Settings of a back end.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("delivery")), group(ArgGroup::new("credentials")))]
#[command(group(ArgGroup::new("with_secret").args(["master_user", "microsoft_tenant"])))]
pub struct Settings {
    /// IMAP server; port 993 by default
    #[arg(long, value_name = "SERVER", value_parser = |text: &str| IMAP.parse(text))]
    imap: Option<BackendServer>,
    /// POP3 server; port 995 by default
    #[arg(long, value_name = "SERVER", value_parser = |text: &str| POP3.parse(text))]
    pop3: Option<BackendServer>,
    /// ManageSieve server; port 4190 by default
    #[arg(long, value_name = "SERVER", value_parser = |text: &str| SIEVE.parse(text))]
    managesieve: Option<BackendServer>,
    /// LMTP server that accepts the users' mail, or unix:PATH; port 24 by default
    #[arg(long, group = "delivery", value_name = "SERVER", value_parser = |text: &str| LMTP.parse(text))]
    lmtp: Option<BackendServer>,
    /// SMTP server that accepts the users' mail; port 25 by default
    #[arg(long, group = "delivery", value_name = "SERVER", value_parser = |text: &str| SMTP.parse(text))]
    smtp: Option<BackendServer>,
    /// Act as backup MX: relay mail to this domain's higher-priority MX hosts
    #[arg(long, group = "delivery", value_name = "DOMAIN", value_parser = Domain::parse)]
    backup_mx: Option<Domain>,
    /// Verify each recipient with the back end before accepting mail; yes by default
    #[arg(long, value_name = "yes|no", value_parser = BoolishValueParser::new(), hide_possible_values = true)]
    verify_recipients: Option<bool>,
    /// Trust only the CAs, or the self-signed certificate, in this PEM file
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// Name to expect in the servers' certificates, if it differs from the host name
    #[arg(long, value_name = "NAME")]
    tls_name: Option<String>,
    /// Method of passing the client's IP address to the back end; xclient by default
    #[arg(long, value_name = "METHOD")]
    client_address: Option<ClientAddressMethod>,
    /// Form of login names: %u is the address (the default), %n its local part, %d its domain
    #[arg(long, value_name = "FORMAT")]
    login_format: Option<String>,
    /// Master user, who may log in as any user; prompts for the password
    #[arg(long, group = "credentials", value_name = "NAME")]
    master_user: Option<String>,
    /// Form of the master login: plain (the default), 'user*master' or 'master\user'
    #[arg(long, value_name = "FORMAT", requires = "master_user")]
    master_format: Option<String>,
    /// Microsoft 365 tenant, for XOAUTH2; asks for the client secret
    #[arg(long, group = "credentials", value_name = "TENANT", requires = "client_id")]
    microsoft_tenant: Option<String>,
    /// ID of the Microsoft Entra application
    #[arg(long, value_name = "ID", requires = "microsoft_tenant")]
    client_id: Option<String>,
    /// OAuth token endpoint to use instead of that of Microsoft's public cloud
    #[arg(long, value_name = "URL", requires = "microsoft_tenant")]
    token_url: Option<String>,
    /// JSON key of a Google service account with domain-wide delegation, for XOAUTH2
    #[arg(long, group = "credentials", value_name = "FILE")]
    google_key: Option<PathBuf>,
    /// Read the master password or the client secret from the first line of standard input
    #[arg(long, requires = "with_secret")]
    password_stdin: bool,
}

/// URL scheme and ports of a protocol.
struct Service {
    scheme: &'static str,
    /// Port for STARTTLS or plaintext.
    port: u16,
    /// Port for implicit TLS (RFC 8314 §7).
    tls_port: u16,
    prefers_implicit_tls: bool,
}

const IMAP: Service = Service::new("imap", 143, 993, true);
const POP3: Service = Service::new("pop3", 110, 995, true);
const SIEVE: Service = Service::new("sieve", 4190, 4190, false);
const LMTP: Service = Service::new("lmtp", 24, 24, false);
const SMTP: Service = Service::new("smtp", 25, 465, false);

impl Settings {
    /// Reads the files and the secret that the options name.
    pub(super) fn into_change(self) -> Result<BackendChange, CliError> {
        let credentials = self.credentials()?;
        let delivery = (self.lmtp.map(BackendDeliveryTarget::Lmtp))
            .or(self.smtp.map(BackendDeliveryTarget::Smtp))
            .or(self.backup_mx.map(BackendDeliveryTarget::BackupMx));
        Ok(BackendChange {
            imap: self.imap,
            pop3: self.pop3,
            managesieve: self.managesieve,
            delivery,
            verify_recipients: self.verify_recipients,
            ca: self.ca_file.as_deref().map(read_file).transpose()?,
            tls_name: self.tls_name,
            client_address: self.client_address,
            login_format: self.login_format,
            credentials,
            unset: Vec::new(),
        })
    }

    fn credentials(&self) -> Result<Option<BackendLogin>, CliError> {
        if let Some(user) = &self.master_user {
            return Ok(Some(BackendLogin::Master {
                user: user.clone(),
                password: self.secret(&format!("Password of {user}"))?,
                format: self.master_format.as_deref().unwrap_or("plain").to_owned(),
            }));
        }
        if let (Some(tenant), Some(client_id)) = (&self.microsoft_tenant, &self.client_id) {
            let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.');
            if tenant.is_empty() || !tenant.chars().all(is_allowed) {
                let text =
                    "a tenant is a directory ID, or a domain such as example.onmicrosoft.com";
                return Err(CliError::Usage(text.to_owned()));
            }
            let public = format!("https://login.microsoftonline.com/{tenant}/oauth2/v2.0/token");
            return Ok(Some(BackendLogin::Microsoft {
                token_url: self.token_url.clone().unwrap_or(public),
                client_id: client_id.clone(),
                client_secret: self.secret("Client secret")?,
            }));
        }
        self.google_key.as_deref().map(google_login).transpose()
    }

    fn secret(&self, prompt: &str) -> Result<Secret, CliError> {
        let read = if self.password_stdin {
            read_line(&mut io::stdin().lock())
        } else if io::stdin().is_terminal() {
            rpassword::prompt_password(format!("{prompt}: "))
        } else {
            let text =
                "a password is required: use --password-stdin, or run the command on a terminal";
            return Err(CliError::Usage(text.to_owned()));
        };
        read.map(Secret::new)
            .map_err(|error| CliError::Refused(format!("cannot read the password: {error}")))
    }
}

fn google_login(path: &Path) -> Result<BackendLogin, CliError> {
    let text = read_file(path)?;
    let key: serde_json::Value = serde_json::from_str(&text)
        .map_err(|error| CliError::Refused(format!("{} is not JSON: {error}", path.display())))?;
    let field = |name: &str| {
        key[name].as_str().map(str::to_owned).ok_or_else(|| {
            CliError::Refused(format!(
                "{} is not the JSON key of a Google service account: it has no {name:?}",
                path.display()
            ))
        })
    };
    Ok(BackendLogin::Google {
        token_url: field("token_uri")?,
        client_email: field("client_email")?,
        private_key: Secret::new(field("private_key")?),
    })
}

/// Maximum size of a key or CA file.
const FILE_BYTES_MAX: u64 = 4 << 20;

fn read_file(path: &Path) -> Result<String, CliError> {
    mailrook_net::read_text_file(path, FILE_BYTES_MAX)
        .map_err(|error| CliError::Refused(format!("cannot read {}: {error}", path.display())))
}

impl Service {
    const fn new(scheme: &'static str, port: u16, tls_port: u16, prefers_tls: bool) -> Service {
        Service { scheme, port, tls_port, prefers_implicit_tls: prefers_tls }
    }

    fn socket(&self, path: &str) -> Result<BackendServer, String> {
        if self.scheme != LMTP.scheme {
            return Err("only LMTP can use a Unix socket: use HOST:PORT".to_owned());
        }
        if !path.starts_with('/') {
            return Err("a socket needs its full path, such as unix:/run/dovecot/lmtp".to_owned());
        }
        Ok(BackendServer {
            host: format!("/{}", path.trim_start_matches('/')),
            port: 0,
            security: BackendSecurity::Plaintext,
        })
    }

    /// Parses `[SCHEME://]HOST[:PORT]` or `[unix:]PATH`. The server checks the host.
    fn parse(&self, text: &str) -> Result<BackendServer, String> {
        let path = text.trim_start_matches("lmtp:unix:").trim_start_matches("unix:");
        if path != text || path.starts_with('/') {
            return self.socket(path);
        }
        let (scheme, rest) = text.split_once("://").unwrap_or(("", text));
        let security = match scheme.to_ascii_lowercase().as_str() {
            "" => None,
            "tls" => Some(BackendSecurity::Tls),
            "starttls" => Some(BackendSecurity::StartTls),
            "plaintext" => Some(BackendSecurity::Plaintext),
            own if own == self.scheme => Some(BackendSecurity::StartTls),
            own if own.strip_suffix('s') == Some(self.scheme) => Some(BackendSecurity::Tls),
            _ => return Err("the scheme must be tls://, starttls:// or plaintext://".to_owned()),
        };
        let rest = rest.trim_end_matches('/');
        let (host, port) = match rest.rsplit_once(':') {
            Some((host, port)) if !rest.ends_with(']') && rest.parse::<Ipv6Addr>().is_err() => {
                let port = port.parse::<u16>().ok().filter(|port| *port > 0);
                (host, Some(port.ok_or("a port is a number from 1 to 65535")?))
            }
            _ => (rest, None),
        };
        let is_tls_port = |port| port == self.tls_port && port != self.port;
        let security =
            security.unwrap_or(match port.map_or(self.prefers_implicit_tls, is_tls_port) {
                true => BackendSecurity::Tls,
                false => BackendSecurity::StartTls,
            });
        Ok(BackendServer {
            host: host.trim_start_matches('[').trim_end_matches(']').to_owned(),
            port: port.unwrap_or(match security {
                BackendSecurity::Tls => self.tls_port,
                _ => self.port,
            }),
            security,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn google_key_with_a_syntax_error_names_the_line() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "{\"token_uri\": \"x\",\n}").unwrap();
        let result = google_login(file.path());
        assert!(matches!(result, Err(CliError::Refused(text)) if text.contains("line 2")));
    }

    #[test]
    fn a_server_uses_tls_unless_plaintext_is_named() {
        for (service, text, expected) in [
            (IMAP, "a.test", "tls://a.test:993"),
            (IMAP, "a.test:143", "starttls://a.test:143"),
            (IMAP, "imap://a.test/", "starttls://a.test:143"),
            (IMAP, "imaps://a.test:1993", "tls://a.test:1993"),
            (POP3, "plaintext://192.0.2.1", "plaintext://192.0.2.1:110"),
            (SIEVE, "a.test:4190", "starttls://a.test:4190"),
            (LMTP, "2001:db8::1", "starttls://[2001:db8::1]:24"),
            (SMTP, "[2001:db8::1]:465", "tls://[2001:db8::1]:465"),
            (LMTP, "/run/a:b", "unix:/run/a:b"),
            (LMTP, "unix:///run/a", "unix:/run/a"),
            (SMTP, "[a.test]", "starttls://a.test:25"),
        ] {
            assert_eq!(service.parse(text).unwrap().to_string(), expected);
        }
        for bad in ["pop3://a.test", "a.test:0", "a.test:imap", "/run/dovecot/lmtp"] {
            assert!(IMAP.parse(bad).is_err(), "{bad}");
        }
    }
}
