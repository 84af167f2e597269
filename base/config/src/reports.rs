//! Table `[reports]`: DMARC and TLS reports to other domains.

use mailrook_types::Address;
use serde::Serialize;

use super::{
    declaration::{defaults, settings},
    value::{ascii_address, boolean, parsed_string, single_line},
};

settings! {
    /// Daily [reports](../guides/outbound/reports.md) to the domains that request them: DMARC
    /// aggregate reports, and TLS reports (see `outgoing.tls_reports`).
    #[derive(Clone, Debug, PartialEq, Eq, Serialize)]
    pub struct ReportsConfig for Plain("reports") {
        /// Sender address of the reports; none are sent without it. Its domain needs SPF or DKIM,
        /// or receivers will not trust the reports.
        #[serde(skip_serializing_if = "Option::is_none")]
        from: Option<Address>, parsed_string(ascii_address), agree(Front),
            example("postmaster@example.org");
        /// Organization name in the reports.
        #[serde(skip_serializing_if = "Option::is_none")]
        organization: Option<String>, single_line, agree(Front), default_is("the hostname"),
            example("Example");
        /// Sends DMARC aggregate reports.
        dmarc: bool = true, boolean, agree(Front);
    }
}

impl Default for ReportsConfig {
    fn default() -> ReportsConfig {
        defaults(ReportsConfig::read)
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        Config,
        testing::{assert_shown_whole, parse as parse_tables},
    };

    fn parse(reports: &str) -> Result<Config, String> {
        parse_tables(&format!("[reports]\n{reports}\n"))
    }

    #[test]
    fn reports_begin_with_an_address() {
        assert_eq!(parse("").unwrap().reports.from, None);
        let some = parse("from = \"reports@b.test\"\ndmarc = false").unwrap();
        assert!(some.reports.from.is_some() && !some.reports.dmarc);
        assert_shown_whole(&some);
        assert_eq!(
            parse("from = \"a@[192.0.2.1]\"").unwrap_err(),
            "6: reports.from: \"a@[192.0.2.1]\": expected an ASCII address with a domain name, \
             such as \"postmaster@example.org\""
        );
    }
}
