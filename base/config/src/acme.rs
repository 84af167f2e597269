//! Table `[acme]`: automatic certificate management.

use std::{net::IpAddr, path::PathBuf};

use mailrook_types::{Address, Domain};
use serde::Serialize;

use super::{reader::TableReader, value};

/// ACME directory URL of Let's Encrypt.
const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";
/// Maximum length of the directory URL; real ones are far shorter.
const URL_LEN_MAX: usize = 2_048;

/// ACME settings (RFC 8555).
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct AcmeConfig {
    /// Always true: no certificate is ordered unless the operator accepts the CA's terms.
    pub accept_terms: bool,
    /// Contact address for the ACME account.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub email: Option<Address>,
    /// URL of the CA's ACME directory.
    pub directory: String,
    /// CA certificates for verifying the ACME server; defaults to the system trust store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
    /// DNS names to order certificates for; defaults to the host name and `web.mail_host`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub names: Option<Vec<Domain>>,
    /// Key ID for external account binding; set together with `eab_key_file`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub eab_key_id: Option<String>,
    /// File with the Base64 HMAC key for external account binding.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub eab_key_file: Option<PathBuf>,
    /// Certificate profile of the CA.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub profile: Option<String>,
    /// Keeps the private key across renewals.
    pub reuse_key: bool,
}

/// Reads the table and reports errors. Returns `None` if the table is absent or incomplete.
pub(super) fn read(section: &TableReader<'_, '_>) -> Option<AcmeConfig> {
    let accept_terms = section.get("accept_terms", value::boolean);
    let config = AcmeConfig {
        accept_terms: true,
        email: section.get("email", value::parsed_string(value::ascii_address)),
        directory: section.get_or(
            "directory",
            LETS_ENCRYPT.to_owned(),
            value::parsed_string(directory),
        ),
        ca_file: section.get("ca_file", value::path),
        names: section.get("names", value::string_list(dns_name)),
        eab_key_id: section.get("eab_key_id", value::single_line),
        eab_key_file: section.get("eab_key_file", value::path),
        profile: section.get("profile", value::single_line),
        reuse_key: section.get_or("reuse_key", true, value::boolean),
    };
    section.report_unknown_keys();
    if !section.exists() {
        return None;
    }
    if accept_terms != Some(true) {
        let text = "acme.accept_terms: ordering certificates requires accepting the CA's terms of service \
         (for Let's Encrypt, see https://letsencrypt.org/repository); set accept_terms = true";
        section.reader.report(section.line_of("accept_terms"), text);
    }
    if config.eab_key_id.is_some() != config.eab_key_file.is_some() {
        let given = if config.eab_key_id.is_some() {
            "eab_key_id"
        } else {
            "eab_key_file"
        };
        let text = "acme.eab_key_id and acme.eab_key_file are expected together; the CA provides both values";
        section.reader.report(section.line_of(given), text);
    }
    Some(config)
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
