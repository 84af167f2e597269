//! Records results for DMARC reports to domain owners (RFC 9990).

use mailrook_config::DmarcEnforcementConfig;
use mailrook_mailauth::{AuthenticationResults, DmarcPolicyAction, DmarcResult};
use mailrook_reports::{DmarcDisposition, PolicyOverride};
use mailrook_types::Timestamp;

use crate::{filter::FilterState, rule::dmarc::DmarcConsequence};

/// Records a message and its disposition for the DMARC report to its From domain. A deferred
/// message is recorded when it is retried. `by_list` is true for mailing list traffic.
pub(crate) fn record_dmarc_result(
    state: &FilterState,
    verdict: &AuthenticationResults,
    followed: &DmarcConsequence,
    by_list: bool,
    at: Timestamp,
) {
    if let Some(reports) = &state.reports {
        let (disposition, reason) = disposition(verdict, followed, by_list, state.settings.dmarc);
        reports.add_message(verdict, disposition, reason, at);
    }
}

/// Disposition of the message, and the reason if it differs from the published policy (RFC 9990 §3.1.6).
fn disposition(
    verdict: &AuthenticationResults,
    followed: &DmarcConsequence,
    by_list: bool,
    policy: DmarcEnforcementConfig,
) -> (DmarcDisposition, Option<PolicyOverride>) {
    let dmarc = &verdict.dmarc;
    let (disposition, done) = match followed {
        DmarcConsequence::Nothing | DmarcConsequence::Defer(_) => {
            (DmarcDisposition::None, DmarcPolicyAction::None)
        }
        DmarcConsequence::Junk => (DmarcDisposition::Quarantine, DmarcPolicyAction::Quarantine),
        DmarcConsequence::Refuse(_) => (DmarcDisposition::Reject, DmarcPolicyAction::Reject),
    };
    let reason = match policy {
        _ if dmarc.result != DmarcResult::Fail || dmarc.published_policy() == Some(done) => None,
        _ if dmarc.requested_policy == done => Some(PolicyOverride::PolicyTestMode),
        // The message goes to Junk instead of being rejected.
        _ if done == DmarcPolicyAction::Quarantine && by_list => Some(PolicyOverride::MailingList),
        _ if done == DmarcPolicyAction::Quarantine => Some(PolicyOverride::LocalPolicy),
        DmarcEnforcementConfig::Score => Some(PolicyOverride::LocalPolicy),
        // With these settings, no other reason is possible.
        DmarcEnforcementConfig::Honour | DmarcEnforcementConfig::Refuse => {
            Some(PolicyOverride::TrustedForwarder)
        }
    };
    (disposition, reason)
}

#[cfg(test)]
mod tests {
    use mailrook_dns::DnsName;
    use mailrook_mailauth::{DmarcRecord, SpfResult};

    use super::*;
    use crate::tests::verdict;

    #[test]
    fn a_reason_is_given_for_what_was_not_wished() {
        let mut verdict = verdict("sender.test", SpfResult::Pass);
        let domain = DnsName::parse("bank.test").unwrap();
        let record = DmarcRecord::parse(b"v=DMARC1; p=quarantine; t=y").unwrap();
        verdict.dmarc.result = DmarcResult::Fail;
        verdict.dmarc.author_domain = Some(domain.clone());
        verdict.dmarc.record = Some((domain, record));
        verdict.dmarc.requested_policy = DmarcPolicyAction::Quarantine;
        let honour = DmarcEnforcementConfig::Honour;
        assert_eq!(
            disposition(&verdict, &DmarcConsequence::Junk, false, honour),
            (DmarcDisposition::Quarantine, None)
        );
        let let_pass = |verdict: &AuthenticationResults, policy| {
            disposition(verdict, &DmarcConsequence::Nothing, false, policy)
        };
        assert_eq!(
            let_pass(&verdict, honour),
            (DmarcDisposition::None, Some(PolicyOverride::TrustedForwarder))
        );
        assert_eq!(
            let_pass(&verdict, DmarcEnforcementConfig::Score),
            (DmarcDisposition::None, Some(PolicyOverride::LocalPolicy))
        );
        verdict.dmarc.requested_policy = DmarcPolicyAction::Reject;
        verdict.dmarc.record = None;
        for (by_list, reason) in
            [(true, PolicyOverride::MailingList), (false, PolicyOverride::LocalPolicy)]
        {
            assert_eq!(
                disposition(&verdict, &DmarcConsequence::Junk, by_list, honour),
                (DmarcDisposition::Quarantine, Some(reason))
            );
        }
        verdict.dmarc.requested_policy = DmarcPolicyAction::None;
        assert_eq!(
            let_pass(&verdict, honour),
            (DmarcDisposition::None, Some(PolicyOverride::PolicyTestMode))
        );
        verdict.dmarc.result = DmarcResult::Pass;
        assert_eq!(let_pass(&verdict, honour), (DmarcDisposition::None, None));
    }
}
