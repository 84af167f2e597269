//! Rule for the reputation of the sending domain or network.
//!
//! The scores are small, because reputation derives from this filter's own verdicts, which would
//! otherwise reinforce themselves.

use crate::{ReputationRecord, SpamScore, spam_report::SpamReport};

const GOOD: SpamScore = SpamScore(-10);
const BAD: SpamScore = SpamScore(15);

/// Scores the domain's reputation if it is known, otherwise the network's. A good domain may have
/// its servers in a bad network.
pub(crate) fn score_reputation(
    domain: Option<ReputationRecord>,
    network: Option<ReputationRecord>,
    report: &mut SpamReport,
) {
    let is_known = |record: &ReputationRecord| record.is_good() || record.is_bad();
    let record = domain.filter(is_known).or(network);
    match record {
        Some(record) if record.is_good() => report.add_match("GOOD_REPUTATION", GOOD),
        Some(record) if record.is_bad() => report.add_match("BAD_REPUTATION", BAD),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_domain_speaks_first() {
        let good = Some(ReputationRecord { good: 40, junk: 0 });
        let bad = Some(ReputationRecord { good: 0, junk: 40 });
        let new = Some(ReputationRecord::default());
        for (domain, network, points) in [
            (good, bad, GOOD),
            (new, bad, BAD),
            (None, good, GOOD),
            (bad, good, BAD),
            (None, None, SpamScore::ZERO),
        ] {
            let mut report = SpamReport::default();
            score_reputation(domain, network, &mut report);
            assert_eq!(report.score(), points, "{domain:?} {network:?}");
        }
    }
}
