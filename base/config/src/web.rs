//! Table `[web]`: mail client autoconfiguration, MTA-STS policies and the directory lookup, served
//! over HTTPS.

use mailrook_types::Domain;
use serde::Serialize;

use super::{reader::TableReader, value};

/// Settings of the public site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct WebConfig {
    /// Host name that mail clients connect to; defaults to `hostname`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mail_host: Option<Domain>,
    /// MTA-STS mode published for the hosted domains.
    pub mta_sts: MtaStsConfig,
    /// True if users may list and search the accounts and groups of their own domain.
    pub directory_lookup: bool,
}

/// Mode of the published MTA-STS policy (RFC 8461).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum MtaStsConfig {
    /// No policy is published.
    Off,
    /// Senders report failures, and deliver anyway.
    Testing,
    /// Senders deliver only over verified TLS.
    Enforce,
}

pub(super) fn read(section: &TableReader<'_, '_>) -> WebConfig {
    let modes = &[
        ("off", MtaStsConfig::Off),
        ("testing", MtaStsConfig::Testing),
        ("enforce", MtaStsConfig::Enforce),
    ];
    let web = WebConfig {
        mail_host: section.get("mail_host", value::parsed_string(value::hostname)),
        mta_sts: section.get_or("mta_sts", MtaStsConfig::Testing, value::choice(modes)),
        directory_lookup: section.get_or("directory_lookup", true, value::boolean),
    };
    section.report_unknown_keys();
    web
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{assert_shown_whole, parse};

    #[test]
    fn policy_is_tried_first() {
        let config = parse("[web]").unwrap();
        assert_eq!(config.web.mta_sts, MtaStsConfig::Testing);
        let config = parse("[web]\nmail_host = \"mail.b.test\"\nmta_sts = \"enforce\"").unwrap();
        assert_eq!(config.web.mta_sts, MtaStsConfig::Enforce);
        assert_shown_whole(&config);
        assert!(parse("[web]\nmta_sts = \"yes\"").is_err());
    }

    #[test]
    fn directory_lookup_can_be_turned_off() {
        assert!(parse("[web]").unwrap().web.directory_lookup);
        let config = parse("[web]\ndirectory_lookup = false").unwrap();
        assert!(!config.web.directory_lookup);
        assert_shown_whole(&config);
    }
}
