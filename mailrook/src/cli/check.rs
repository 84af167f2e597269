//! `mailrook config check`: validates the configuration as the user that the server runs as.

use std::{fs::File, net::IpAddr, path::Path};

use mailrook_admin_cli::list_domains;
use mailrook_config::{Config, MailRouteDomain};
use mailrook_net::CertificateExpiry;
use mailrook_net::privileges::{self as privileges, UnixIdentity};
use mailrook_types::{NodeRole, Timestamp};

use super::{CliError, Context};
use crate::{server::check_content, tls};

/// Hint for files that the server's user cannot read, such as certbot's.
const HELP: &str = "see docs/guides/operations/certificates.md";

/// Warning for root if neither the configuration nor the data directory's owner names a user.
const NO_USER: &str = "`user` is not set, so the server refuses to start as root; set it, unless \
     systemd or a container starts the server as another user";

/// Checks the files needed at startup. When run as root, switches to the server's user first.
pub fn check(file: &Path, config: &Config, context: &Context) -> Result<(), CliError> {
    privileges::check_is_directory(&config.data_dir).map_err(CliError::Refused)?;
    check_files(config).map_err(CliError::Refused)?;
    warn_of_unused_routes(file, config, context);
    if let Some(user) = served_as(config)? {
        let has_file = file.exists();
        user.assume().map_err(CliError::Refused)?;
        let fails = |why: String| {
            let name = user.name();
            CliError::Refused(format!(
                "the check failed when run as the server's user, {name}: {why}"
            ))
        };
        // A reload reads the configuration again.
        if has_file {
            can_read(file).map_err(fails)?;
        }
        check_files(config).map_err(|why| fails(format!("{why}; {HELP}")))?;
        privileges::check_data_dir(&config.data_dir).map_err(CliError::Refused)?;
    } else if privileges::is_root() {
        context.output.warn(NO_USER);
    }
    for doubt in [config.warnings(), config.hook_bypasses()].concat() {
        context.output.warn(&doubt);
    }
    for name in &config.outgoing.own_names {
        if name.as_str().parse::<IpAddr>().is_ok() {
            context.output.warn(&format!(
                "outgoing.own_names has the IP address {name}, which has no effect: list host names"
            ));
        }
    }
    if !config.tls.certificate.is_empty() {
        let certificates =
            tls::load(config).map_err(|error| CliError::Refused(error.to_string()))?;
        for expired in certificates.expiries().iter().filter_map(expired) {
            context.output.warn(&expired);
        }
    }
    Ok(())
}

/// Warns about routes configured for local domains, because such routes are never used. Needs a
/// running server, which knows the domains. `doctor` checks this too.
fn warn_of_unused_routes(file: &Path, config: &Config, context: &Context) {
    let routes = config.outgoing.route.iter();
    let routed: Vec<&str> = routes
        .filter_map(|route| match &route.domain {
            MailRouteDomain::Exactly(name) => Some(name.as_str()),
            MailRouteDomain::Below(_) | MailRouteDomain::All => None,
        })
        .collect();
    if routed.is_empty() {
        return;
    }
    let server = Context::new(file.to_owned(), context.output);
    for local in list_domains(&server).unwrap_or_default() {
        if routed.contains(&local.domain.as_str()) {
            context.output.warn(&format!(
                "the [[outgoing.route]] for {} is never used: it is a local domain, so mail to addresses without an account is rejected",
                local.domain
            ));
        }
    }
}

/// User that a server started as root switches to. Without `user` in the configuration, systemd may
/// set the user, so the owner of the data directory is used.
fn served_as(config: &Config) -> Result<Option<UnixIdentity>, CliError> {
    if !privileges::is_root() {
        return Ok(None);
    }
    match &config.user {
        Some(name) => UnixIdentity::find(Some(name)).map_err(CliError::Refused),
        None => Ok(UnixIdentity::owner(&config.data_dir)),
    }
}

fn check_files(config: &Config) -> Result<(), String> {
    if !config.tls.certificate.is_empty() {
        tls::load(config).map_err(|error| error.to_string())?;
    }
    crate::server::sign_on_client(config)?;
    if let Some(oauth) = config.oauth.as_ref().filter(|oauth| oauth.accepts_tokens()) {
        mailrook_oauth::TokenVerifier::new(oauth.clone()).map_err(|error| error.to_string())?;
    }
    if let Some(ldap) = &config.ldap {
        mailrook_ldap::LdapClient::new(ldap)?;
    }
    if let Some(acme) = &config.acme {
        tls::external_account(acme)?;
        mailrook_acme::check_dns_files(acme)?;
    }
    if !config.has_role(NodeRole::Front) {
        return Ok(());
    }
    if let Some(file) = &config.outgoing.ca_file {
        mailrook_net::trusted_roots(Some(file))?;
    }
    let logins = config.outgoing.route.iter().filter_map(|route| route.login.as_ref());
    let of_routes =
        logins.map(|login| ("outgoing.route.password_file", Some(&login.password_file)));
    let of_hooks = config.hook.iter().flat_map(|hook| {
        [
            ("hook.password_file", hook.password_file.as_ref()),
            ("hook.controller_password_file", hook.controller_password_file.as_ref()),
        ]
    });
    for (key, file) in of_routes.chain(of_hooks) {
        if let Some(file) = file {
            can_read(file)?;
            check_content(key, file, config).map_err(|why| format!("{key}: {why}"))?;
        }
    }
    config.dns.trust_anchor.iter().try_for_each(|file| can_read(file))
}

fn can_read(file: &Path) -> Result<(), String> {
    let opened = File::open(file).map(drop);
    opened.map_err(|error| format!("cannot read {}: {error}", file.display()))
}

fn expired(certificate: &CertificateExpiry) -> Option<String> {
    let expires = i64::try_from(certificate.expires.as_secs()).unwrap_or(i64::MAX);
    let expires = Timestamp::from_secs(expires);
    (expires <= Timestamp::now()).then(|| {
        format!(
            "the certificate {} expired at {}: clients cannot connect",
            certificate.name,
            expires.rfc3339()
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_password_file_fails_the_check() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("secret"), "\n").unwrap();
        for table in [
            "[[outgoing.route]]\ndomain = '*'\nhost = 'a.test'\nuser = 'u'",
            "[[hook]]\nkind = 'rspamd'\naddress = 'a.test:11333'",
        ] {
            let text = format!(
                "hostname = 'm.test'\n[[tls.certificate]]\nchain = 'a'\nkey = 'b'\n{table}\n\
                 password_file = 'secret'"
            );
            let mut config = Config::parse(&text, &folder.path().join("m.toml")).unwrap();
            config.tls.certificate.clear();
            assert!(check_files(&config).unwrap_err().contains("is empty"), "{table}");
        }
    }
}
