//! Table `[reports]`: DMARC and TLS reports to other domains.

use mailrook_types::Address;
use serde::Serialize;

use super::{reader::TableReader, value};

/// Settings for DMARC and TLS reports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ReportsConfig {
    /// Sender address of the reports; `None` disables them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<Address>,
    /// Organization name in the reports; defaults to the host name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub organization: Option<String>,
    /// Sends DMARC reports.
    pub dmarc: bool,
}

pub(super) fn read(section: &TableReader<'_, '_>) -> ReportsConfig {
    let reports = ReportsConfig {
        from: section.get("from", value::parsed_string(value::ascii_address)),
        organization: section.get("organization", value::single_line),
        dmarc: section.get_or("dmarc", true, value::boolean),
    };
    section.report_unknown_keys();
    reports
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
