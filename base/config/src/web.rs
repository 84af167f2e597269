//! Table `[web]`: mail client autoconfiguration, MTA-STS policies and the directory lookup, served
//! over HTTPS.

use mailrook_types::Domain;
use serde::Serialize;

use super::{
    declaration::{defaults, settings},
    value::{boolean, choice, hostname, parsed_string},
};

settings! {
    /// [Mail client autoconfiguration](../guides/accounts/mail-clients.md) and MTA-STS policies,
    /// served on `listen.https` and `listen.web`.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize)]
    pub struct WebConfig for Plain("web") {
        /// Host name that mail clients connect to, such as one that resolves to all nodes.
        #[serde(skip_serializing_if = "Option::is_none")]
        mail_host: Option<Domain>, parsed_string(hostname), reloadable, agree(Web),
            default_is("the hostname"), example("mail.example.org");
        /// Mode of the MTA-STS policy for the hosted domains, which asks senders to use verified
        /// TLS. With `"testing"`, senders report failures but still deliver.
        mta_sts: MtaStsConfig = "testing", choice(MTA_STS_MODES), reloadable, agree(Web);
        /// Lets users [list and search](../reference/contacts.md) the accounts and groups of their
        /// own domain, in the webmail and over JMAP. Set it to `false` if unrelated users share a
        /// domain, as at a mail provider.
        directory_lookup: bool = true, boolean, reloadable, agree(Web);
    }
}

impl Default for WebConfig {
    fn default() -> WebConfig {
        defaults(WebConfig::read)
    }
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

const MTA_STS_MODES: &[(&str, MtaStsConfig)] = &[
    ("off", MtaStsConfig::Off),
    ("testing", MtaStsConfig::Testing),
    ("enforce", MtaStsConfig::Enforce),
];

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
