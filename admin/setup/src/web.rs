//! ACME and the webmail in a setup: their options and prompts.

use std::net::SocketAddr;

use mailrook_admin_cli::CliError;
use mailrook_config::{AcmeConfig, Config, ListenAddress};

use crate::{
    PlannedConfiguration, Setup,
    answers::ServiceAddress,
    certificate::CertificateSource,
    configuration::{quoted, with_setting},
    ports, questions,
};

/// Value of `--acme` that selects the default CA.
pub const DEFAULT_CA: &str = "letsencrypt";

/// Default listen address of the webmail.
pub const DEFAULT_WEBMAIL: &str = "*:443";

/// Parses the value of `--acme`.
pub fn parse_ca(text: &str) -> Result<String, String> {
    match ["none", DEFAULT_CA].contains(&text) || text.starts_with("https://") {
        true => Ok(text.to_owned()),
        false => Err(format!("expected {DEFAULT_CA}, the HTTPS URL of an ACME directory, or none")),
    }
}

/// Parses the value of `--webmail`.
pub fn parse_webmail(text: &str) -> Result<ServiceAddress, String> {
    ServiceAddress::parse(&format!("https={text}"))
}

/// True if the configuration already uses this CA, or has no ACME yet.
pub fn ca_fits(ca: &str, config: &Config) -> bool {
    config.acme.as_ref().is_none_or(|acme| match ca {
        DEFAULT_CA => acme.directory == AcmeConfig::default().directory,
        url => acme.directory == url,
    })
}

impl Setup<'_> {
    /// Adds `[acme]` to a configuration without it, if the administrator wants that.
    pub(crate) fn add_acme(
        &self,
        planned: &mut PlannedConfiguration,
        may_offer: bool,
    ) -> Result<(), CliError> {
        let is_self_signed =
            matches!(planned.certificate, CertificateSource::Own | CertificateSource::Missing);
        let ca = match &self.arguments.acme {
            _ if planned.config.acme.is_some() => return Ok(()),
            Some(ca) => ca.clone(),
            None if may_offer && is_self_signed && is_free(80) => offer_ca(&planned.config),
            None => return Ok(()),
        };
        let mut table = "\n# Automatic certificates.\n[acme]\naccept_terms = true\n".to_owned();
        match ca.as_str() {
            "none" => return Ok(()),
            DEFAULT_CA => {}
            url => table += &format!("directory = {}\n", quoted(url)),
        }
        self.amend(planned, "[acme]", |text| format!("{text}{table}"))
    }

    /// Adds the HTTPS listener to a configuration without one, if the administrator wants that.
    pub(crate) fn add_webmail(
        &self,
        planned: &mut PlannedConfiguration,
        may_offer: bool,
    ) -> Result<(), CliError> {
        let is_decided = self.arguments.listen.iter().any(|given| given.service == "https");
        let question = format!("Enable the webmail on {DEFAULT_WEBMAIL}?");
        let address = match &self.arguments.webmail {
            _ if !planned.config.listen.https.is_empty() => return Ok(()),
            Some(ServiceAddress { address: Some(address), .. }) => quoted(address),
            None if may_offer && !is_decided && is_free(443) => {
                if !questions::accepts_offer(&question) {
                    return Ok(());
                }
                quoted(DEFAULT_WEBMAIL)
            }
            _ => return Ok(()),
        };
        let setting = format!("# Webmail, JMAP and autoconfiguration.\nhttps = [{address}]\n");
        self.amend(planned, "listen.https", |text| with_setting(text, "[listen]", &setting))
    }
}

fn is_free(port: u16) -> bool {
    ports::closed_port("https", &ListenAddress::Any(port)).is_none()
}

fn offer_ca(config: &Config) -> String {
    let question = format!(
        "Let's Encrypt certifies {} once the name resolves to this machine and port 80 is open.\n\
         Its terms are at https://letsencrypt.org/repository\n\
         Accept the terms and order certificates (yes, or the URL of another ACME directory)?",
        config.hostname
    );
    questions::offer(&question, |answer| match questions::is_yes(answer) {
        true => Ok(DEFAULT_CA.to_owned()),
        false => parse_ca(answer).map_err(|_| "Enter yes, no or an HTTPS URL".to_owned()),
    })
    .unwrap_or_else(|| "none".to_owned())
}

/// Explains how to reach the webmail, or how to enable it.
pub fn instructions(config: &Config, program: &str) -> String {
    let port = match config.listen.https.first() {
        None => {
            // A server that keeps to one of the machine's addresses should not take all for the webmail.
            let address = match config.listen.imaps.first() {
                Some(ListenAddress::Tcp(own)) => format!(" {}", SocketAddr::new(own.ip(), 443)),
                _ => String::new(),
            };
            return format!(
                "\nThe webmail is off. To enable it:\n  {program} setup --webmail{address}\n"
            );
        }
        Some(ListenAddress::Any(port)) => *port,
        Some(ListenAddress::Tcp(address)) => address.port(),
        Some(_) => return String::new(),
    };
    let port = if port == 443 { String::new() } else { format!(":{port}") };
    format!("\nWebmail: https://{}{port}/\n", config.hostname)
}
