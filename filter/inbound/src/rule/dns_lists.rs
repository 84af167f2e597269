//! Rule for DNS block and allow lists. The site sets the score of each list.

use crate::{
    client_lookup::{DnsListResult, DnsListScore},
    spam_report::SpamReport,
};

/// Adds the scores of DNS list hits. Each rule is named after the list's zone, without its key:
/// `LISTED_ZEN_SPAMHAUS_ORG`.
pub(crate) fn score_dns_lists(found: &[DnsListResult], report: &mut SpamReport) {
    for one in found {
        match one.answer {
            DnsListScore::Listed(points) => {
                let zone = one.zone.as_str().replace("***.", "").replace(['.', '-'], "_");
                report.add_match(format!("LISTED_{}", zone.to_ascii_uppercase()), points);
            }
            DnsListScore::NotListed => {}
            DnsListScore::Unknown => report.add_unknown("lists"),
        }
    }
}

#[cfg(test)]
mod tests {
    use mailrook_dns::DnsName;

    use super::*;
    use crate::SpamScore;

    #[test]
    fn names_the_list() {
        let found = |answer| DnsListResult {
            zone: DnsName::parse("bl.a-b.test").unwrap(),
            refuses: false,
            answer,
        };
        let mut report = SpamReport::default();
        score_dns_lists(
            &[found(DnsListScore::Listed(SpamScore(25))), found(DnsListScore::NotListed)],
            &mut report,
        );
        assert_eq!(report.matched_rules(), "LISTED_BL_A_B_TEST=2.5");
        assert!(!report.has_unknown());
        score_dns_lists(&[found(DnsListScore::Unknown)], &mut report);
        assert!(report.has_unknown() && report.score() == SpamScore(25));
    }
}
