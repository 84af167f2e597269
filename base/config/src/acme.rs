//! Table `[acme]`: automatic certificate management.

use std::{net::IpAddr, path::PathBuf};

use mailrook_types::{Address, Domain};
use serde::Serialize;

use super::{
    declaration::{defaults, settings},
    dns::DnsServerAddress,
    reader::{TableReader, TomlValue},
    value::{
        self, TimeSpan, ascii_address, boolean, parsed_string, path, single_line, span, string_list,
    },
};

/// ACME directory URL of Let's Encrypt.
const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";
/// Maximum length of the directory URL; real ones are far shorter.
const URL_LEN_MAX: usize = 2_048;

settings! {
    /// Automatic [certificates](../guides/operations/certificates.md) for all nodes (RFC 8555).
    /// ACME is disabled unless this table is present.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize)]
    pub struct AcmeConfig for Optional("acme") {
        /// Accepts the CA's terms of service; must be `true`. Let's Encrypt publishes its terms at
        /// <https://letsencrypt.org/repository>.
        accept_terms: bool, boolean, required, shown(true);
        /// Contact address for the ACME account.
        #[serde(skip_serializing_if = "Option::is_none")]
        email: Option<Address>, parsed_string(ascii_address), example("postmaster@example.org");
        /// URL of the CA's ACME directory.
        directory: String = (LETS_ENCRYPT), parsed_string(directory), agree(Acme),
            default_is("Let's Encrypt's");
        /// PEM file of CA certificates for verifying the ACME server.
        #[serde(skip_serializing_if = "Option::is_none")]
        ca_file: Option<PathBuf>, path, default_is("the system's CAs"),
            example("/etc/mailrook/ca.pem");
        /// Names to certify. The domains' autoconfiguration and MTA-STS names are added once they
        /// resolve to this server.
        #[serde(skip_serializing_if = "Option::is_none")]
        names: Option<Vec<Domain>>, string_list(dns_name),
            default_is("the hostname and `web.mail_host`"),
            example(["mail.example.org", "imap.example.org"]);
        /// Key ID for [external account binding](../guides/operations/certificates.md#other-cas),
        /// which ZeroSSL and Google require. Set together with `eab_key_file`.
        #[serde(skip_serializing_if = "Option::is_none")]
        eab_key_id: Option<String>, single_line, example("kid-1");
        /// File with the Base64 HMAC key for external account binding.
        #[serde(skip_serializing_if = "Option::is_none")]
        eab_key_file: Option<PathBuf>, path, example("/etc/mailrook/eab-key");
        /// Certificate profile to request from the CA.
        #[serde(skip_serializing_if = "Option::is_none")]
        profile: Option<String>, single_line, agree(Acme), default_is("chosen by the CA"),
            example("tlsserver");
        /// Keeps the private key across renewals, so that TLSA records for
        /// [DANE](../guides/operations/certificates.md#keys-and-dane) stay valid.
        reuse_key: bool = true, boolean, agree(Acme);
        /// Primary name server, with an optional port, that takes dynamic updates (RFC 2136) for
        /// [DNS-01](../guides/operations/certificates.md#dns-01).
        #[serde(skip_serializing_if = "Option::is_none")]
        dns_update_server: Option<String>, parsed_string(update_server), example("ns1.example.org");
        /// File with the TSIG key for `dns_update_server`, from `tsig-keygen` or `keymgr -t`.
        #[serde(skip_serializing_if = "Option::is_none")]
        dns_update_key_file: Option<PathBuf>, path, example("/etc/mailrook/acme.key");
        /// Program, with arguments, that publishes DNS-01 records instead. It also gets `present`
        /// or `cleanup`, the record's name, and its value.
        dns_hook: Vec<String> = [], command, example(["/usr/local/bin/dns-hook"]);
        /// Time after which `dns_hook` is killed.
        dns_hook_timeout: TimeSpan = "2m", span("1s", "1h");
        /// Addresses of the authoritative servers that must have a DNS-01 record before the CA is
        /// asked to validate it.
        dns_check_servers: Vec<DnsServerAddress> = [], string_list(DnsServerAddress::parse),
            default_is("those in the zone's NS records");
        /// Maximum time for a DNS-01 record to reach those servers.
        dns_propagation_timeout: TimeSpan = "5m", span("1s", "2h");
    }
}

impl AcmeConfig {
    /// True if DNS-01 challenges are configured.
    pub fn uses_dns(&self) -> bool {
        self.dns_update_server.is_some() || !self.dns_hook.is_empty()
    }
}

impl Default for AcmeConfig {
    fn default() -> AcmeConfig {
        defaults(AcmeConfig::read)
    }
}

/// Reads the table and reports errors. Returns `None` if the table is absent or incomplete.
pub(super) fn read(section: &TableReader<'_, '_>) -> Option<AcmeConfig> {
    let config = AcmeConfig::read(section);
    if !section.exists() {
        return None;
    }
    if !config.accept_terms {
        let text = "acme.accept_terms: ordering certificates requires accepting the CA's terms of service \
         (for Let's Encrypt, see https://letsencrypt.org/repository); set accept_terms = true";
        section.reader.report(section.line_of("accept_terms"), text);
    }
    if config.eab_key_id.is_some() != config.eab_key_file.is_some() {
        let given = if config.eab_key_id.is_some() { "eab_key_id" } else { "eab_key_file" };
        let text = "acme.eab_key_id and acme.eab_key_file are expected together; the CA provides both values";
        section.reader.report(section.line_of(given), text);
    }
    if config.dns_update_server.is_some() != config.dns_update_key_file.is_some() {
        let given = match config.dns_update_server {
            Some(_) => "dns_update_server",
            None => "dns_update_key_file",
        };
        let text = "acme.dns_update_server and acme.dns_update_key_file are expected together";
        section.reader.report(section.line_of(given), text);
    }
    if config.dns_update_server.is_some() && !config.dns_hook.is_empty() {
        let text = "expected either acme.dns_update_server or acme.dns_hook, not both";
        section.reader.report(section.line_of("dns_hook"), text);
    }
    Some(config)
}

/// Parses a host or an IP address, and adds the default port.
fn update_server(text: &str) -> Result<String, String> {
    if let Ok(DnsServerAddress(address)) = DnsServerAddress::parse(text) {
        return Ok(address.to_string());
    }
    let (host, port) = text.split_once(':').unwrap_or((text, "53"));
    match (value::hostname(host.trim_end_matches('.')), port.parse::<u16>()) {
        (Ok(host), Ok(port)) => Ok(format!("{host}:{port}")),
        _ => Err(format!(
            "{text:?}: expected a name server, such as \"ns1.example.org\" or \"192.0.2.53:5353\""
        )),
    }
}

fn command(value: &TomlValue<'_, '_>) -> Result<Vec<String>, String> {
    let words = string_list(|word| Ok(word.to_owned()))(value)?;
    match words.first().is_none_or(|program| program.starts_with('/')) {
        true => Ok(words),
        false => Err("expected the absolute path of a program, then its arguments".to_owned()),
    }
}

fn dns_name(text: &str) -> Result<Domain, String> {
    let name = value::hostname(text)?;
    let is_address = name.as_str().parse::<IpAddr>().is_ok();
    match name.as_str().contains('.') && !is_address {
        true => Ok(name),
        false => Err(format!(
            "{text:?}: public CAs do not certify this name; expected a fully qualified domain \
             name, such as \"mail.example.org\""
        )),
    }
}

/// Parses the directory URL, which must use HTTPS (RFC 8555 §6.1).
fn directory(text: &str) -> Result<String, String> {
    let is_plain =
        |byte: u8| byte.is_ascii_graphic() && !matches!(byte, b'"' | b'\\' | b'#' | b'@');
    let host = text.strip_prefix("https://").unwrap_or_default();
    let has_host = host.starts_with(|first: char| first.is_ascii_alphanumeric() || first == '[');
    match has_host && text.len() <= URL_LEN_MAX && text.bytes().all(is_plain) {
        true => Ok(text.to_owned()),
        false => Err(format!(
            "{text:?}: expected the HTTPS URL of an ACME directory, such as \"{LETS_ENCRYPT}\""
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{assert_shown_whole, parse};

    #[test]
    fn three_lines_are_enough() {
        let config = parse("[acme]\nemail = \"a@b.test\"\naccept_terms = true").unwrap();
        assert_shown_whole(&config);
        let acme = config.acme.unwrap();
        assert_eq!((acme.directory.as_str(), acme.names), (LETS_ENCRYPT, None));
        assert_eq!(parse("").unwrap().acme, None);
        let config = parse(
            "[acme]\naccept_terms = true\ndirectory = \"https://ca.test:14000/dir\"\nca_file = \"/ca.pem\"\n\
             names = [\"imap.b.test\"]\neab_key_id = \"k\"\neab_key_file = \"/k\"\nprofile = \"p\"\nreuse_key = false",
        );
        assert_shown_whole(&config.unwrap());
    }

    #[test]
    fn dns_challenges_need_no_listener() {
        for keys in [
            "dns_hook = ['/bin/hook', '-v']\ndns_check_servers = ['192.0.2.1']",
            "dns_update_server = 'ns.b.test.'\ndns_update_key_file = '/k'",
            "dns_update_server = '2001:db8::53'\ndns_update_key_file = '/k'",
        ] {
            let text = format!("hostname = 'm.test'\n[acme]\naccept_terms = true\n{keys}");
            let config = crate::Config::parse(&text, std::path::Path::new("/etc/F")).unwrap();
            assert_shown_whole(&config);
            assert!(config.listen.acme.is_empty());
        }
    }

    #[test]
    fn nothing_is_ordered_without_consent() {
        let terms = |text: &str| {
            let error = parse(text).unwrap_err();
            assert!(error.contains("set accept_terms = true"), "{error}");
        };
        terms("[acme]\n");
        terms("[acme]\naccept_terms = false");
        for wrong in [
            "email = \"nobody\"",
            "email = \"a@[192.0.2.1]\"",
            "directory = \"http://ca.test/dir\"",
            "directory = \"https://\"",
            "eab_key_id = \"k\"",
            "eab_key_file = \"/k\"",
            "names = [\"mail\"]",
            "dns_hook = ['hook']",
            "dns_update_server = 'ns.b.test'",
            "dns_update_server = 'ns.b.test:x'\ndns_update_key_file = '/k'",
            "dns_update_server = 'ns.b.test'\ndns_update_key_file = '/k'\ndns_hook = ['/h']",
            "names = [\"192.0.2.1\"]",
        ] {
            let text = format!("[acme]\naccept_terms = true\n{wrong}");
            let error = parse(&text).unwrap_err();
            assert!(
                error.contains("expected") || error.contains("not a valid mail address"),
                "{error}"
            );
        }
    }
}
