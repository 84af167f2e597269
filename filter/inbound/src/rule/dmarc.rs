//! DMARC rule. Mail that fails a reject or quarantine policy goes to Junk, because a DMARC policy
//! alone is no reason to reject mail (RFC 9989 §7.4). A site can configure rejection instead.
//!
//! Mailing lists and forwarders break DMARC, so a site can list those that it trusts. They
//! authenticate a message by sending or signing it, or with an ARC chain that carries their results
//! (RFC 8617).
//!
//! Mail from other lists with a good reputation is never rejected, because the list would
//! unsubscribe the recipient.

use mailrook_config::DmarcEnforcementConfig;
use mailrook_dns::DnsName;
use mailrook_mailauth::{
    ArcResult, AuthenticationResults, DkimResult, DmarcPolicyAction, DmarcResult,
    strip_comments_and_quotes,
};
use mailrook_smtp_proto::{EnhancedCode, ReplyCode, SmtpReply};

use super::authentication::sending_domain;
use crate::{SpamScore, spam_report::SpamReport};

/// Score for a DMARC failure if the domain's policy is `reject`.
const DMARC_REJECT: SpamScore = SpamScore(40);

/// Score for a DMARC failure if the domain's policy is `quarantine`.
const DMARC_QUARANTINE: SpamScore = SpamScore(30);

/// Score for a DMARC failure if the domain's policy is `none` (reports only).
const DMARC_FAIL: SpamScore = SpamScore(10);

/// Action taken on a message under its domain's DMARC policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DmarcConsequence {
    Nothing,
    Junk,
    Refuse(SmtpReply),
    /// Defer the message, because DMARC cannot be checked now.
    Defer(SmtpReply),
}

/// Scores a message's DMARC result and returns the action to take. `never_rejects` is true for mail
/// from a gateway, or from a mailing list with a good reputation.
pub(crate) fn apply_dmarc_policy(
    verdict: &AuthenticationResults,
    policy: DmarcEnforcementConfig,
    forwarders: &[DnsName],
    never_rejects: bool,
    report: &mut SpamReport,
) -> DmarcConsequence {
    if !matches!(verdict.dmarc.result, DmarcResult::Fail | DmarcResult::TempError) {
        return DmarcConsequence::Nothing;
    }
    if let Some(forwarder) = trusted_forwarder(verdict, forwarders) {
        report.add_note("forwarder", forwarder.as_str());
        return DmarcConsequence::Nothing;
    }
    if verdict.dmarc.result == DmarcResult::TempError {
        return match (verdict.dmarc.requested_policy, policy) {
            (DmarcPolicyAction::None, _) | (_, DmarcEnforcementConfig::Score) => {
                DmarcConsequence::Nothing
            }
            // Large domains have subdomains with dead name servers, which forged mail could use to
            // bypass DMARC (RFC 9989 §4.10.1 leaves the decision to the receiver).
            _ => DmarcConsequence::Defer(dmarc_deferral(verdict)),
        };
    }
    let (rule, points) = match verdict.dmarc.requested_policy {
        DmarcPolicyAction::None => ("DMARC_FAIL", DMARC_FAIL),
        DmarcPolicyAction::Quarantine => ("DMARC_QUARANTINE", DMARC_QUARANTINE),
        DmarcPolicyAction::Reject => ("DMARC_REJECT", DMARC_REJECT),
    };
    report.add_match(rule, points);
    match (verdict.dmarc.requested_policy, policy) {
        (DmarcPolicyAction::None, _) | (_, DmarcEnforcementConfig::Score) => {
            DmarcConsequence::Nothing
        }
        (DmarcPolicyAction::Reject, DmarcEnforcementConfig::Refuse) if !never_rejects => {
            DmarcConsequence::Refuse(dmarc_refusal(verdict))
        }
        (DmarcPolicyAction::Quarantine | DmarcPolicyAction::Reject, _) => DmarcConsequence::Junk,
    }
}

/// Trusted forwarder that authenticates the message.
pub(crate) fn trusted_forwarder<'v>(
    verdict: &'v AuthenticationResults,
    forwarders: &[DnsName],
) -> Option<&'v DnsName> {
    let is_trusted = |domain: &&DnsName| forwarders.iter().any(|trusted| domain.is_within(trusted));
    let good = verdict.dkim.iter().filter(|signature| signature.result() == DkimResult::Pass);
    let signers = good.filter_map(|signature| Some(&signature.signer.as_ref()?.domain));
    let sealed = verdict.arc.result == ArcResult::Pass
        && verdict.arc.last_results.as_deref().is_some_and(has_passed);
    let sealer = verdict.arc.sealers.last().filter(|_| sealed);
    sending_domain(verdict).into_iter().chain(signers).chain(sealer).find(is_trusted)
}

/// True if `Authentication-Results` contains a DMARC pass. The sender controls parts of the field,
/// such as the address in `smtp.mailfrom`, so only the start of each result is matched, outside
/// quotes and comments.
fn has_passed(results: &str) -> bool {
    let bare = strip_comments_and_quotes(results).to_ascii_lowercase();
    let first = |result: &str| result.split_ascii_whitespace().next() == Some("dmarc=pass");
    bare.split(';').any(first)
}

fn author(verdict: &AuthenticationResults) -> &str {
    let from = verdict.dmarc.author_domain.as_ref();
    from.map_or("the From domain", DnsName::as_str)
}

fn dmarc_deferral(verdict: &AuthenticationResults) -> SmtpReply {
    let text = format!(
        "temporary DNS failure while checking DMARC for {}, try again in a few minutes",
        author(verdict)
    );
    SmtpReply::new(ReplyCode::LocalError451, EnhancedCode::NOT_AUTHORISED, text)
}

fn dmarc_refusal(verdict: &AuthenticationResults) -> SmtpReply {
    let from = author(verdict);
    let text = format!("rejected by the DMARC policy of {from}: no aligned SPF or DKIM pass");
    SmtpReply::new(ReplyCode::MailboxUnavailable550, EnhancedCode::NOT_AUTHORISED, text)
}

#[cfg(test)]
mod tests {
    use mailrook_mailauth::SpfResult;

    use super::*;
    use crate::tests::verdict;

    fn disowned(wish: DmarcPolicyAction) -> AuthenticationResults {
        let mut verdict = verdict("sender.test", SpfResult::Pass);
        verdict.dmarc.result = DmarcResult::Fail;
        verdict.dmarc.author_domain = Some(DnsName::parse("bank.test").unwrap());
        verdict.dmarc.requested_policy = wish;
        verdict
    }

    fn judged(
        verdict: &AuthenticationResults,
        policy: DmarcEnforcementConfig,
    ) -> (DmarcConsequence, i32) {
        let forwarders = [DnsName::parse("list.test").unwrap()];
        let mut report = SpamReport::default();
        let consequence = apply_dmarc_policy(verdict, policy, &forwarders, false, &mut report);
        (consequence, report.score().0)
    }

    #[test]
    fn a_domains_wish_is_honoured() {
        let honour = |wish| judged(&disowned(wish), DmarcEnforcementConfig::Honour);
        assert_eq!(honour(DmarcPolicyAction::None), (DmarcConsequence::Nothing, 10));
        assert_eq!(honour(DmarcPolicyAction::Quarantine), (DmarcConsequence::Junk, 30));
        // RFC 9989 §7.4: the reply names the policy.
        assert_eq!(honour(DmarcPolicyAction::Reject), (DmarcConsequence::Junk, 40));
        let refuse = |wish| judged(&disowned(wish), DmarcEnforcementConfig::Refuse);
        assert_eq!(refuse(DmarcPolicyAction::Quarantine), (DmarcConsequence::Junk, 30));
        let (DmarcConsequence::Refuse(reply), 40) = refuse(DmarcPolicyAction::Reject) else {
            panic!("it was not refused");
        };
        assert!(
            reply.to_string().starts_with("550 5.7.1 rejected by the DMARC policy of bank.test")
        );
        let score = judged(&disowned(DmarcPolicyAction::Reject), DmarcEnforcementConfig::Score);
        assert_eq!(score, (DmarcConsequence::Nothing, 40));
    }

    #[test]
    fn what_cannot_be_known_now_has_to_come_again() {
        let unknown = |wish, policy| {
            let mut verdict = disowned(wish);
            verdict.dmarc.result = DmarcResult::TempError;
            judged(&verdict, policy)
        };
        for wish in [DmarcPolicyAction::Quarantine, DmarcPolicyAction::Reject] {
            let (DmarcConsequence::Defer(reply), 0) = unknown(wish, DmarcEnforcementConfig::Honour)
            else {
                panic!("it was not put off");
            };
            assert!(reply.to_string().starts_with("451 4.7.1"), "{reply}");
            let score = unknown(wish, DmarcEnforcementConfig::Score);
            assert_eq!(score, (DmarcConsequence::Nothing, 0));
        }
        let nothing = unknown(DmarcPolicyAction::None, DmarcEnforcementConfig::Honour);
        assert_eq!(nothing, (DmarcConsequence::Nothing, 0));
    }

    #[test]
    fn a_good_list_is_not_refused() {
        let refused = disowned(DmarcPolicyAction::Reject);
        let judged = apply_dmarc_policy(
            &refused,
            DmarcEnforcementConfig::Refuse,
            &[],
            true,
            &mut SpamReport::default(),
        );
        assert_eq!(judged, DmarcConsequence::Junk);
    }

    #[test]
    fn a_senders_address_is_no_result() {
        for (results, passed) in [
            ("i=1; list.test; DMARC=pass (p=reject) header.from=bank.test", true),
            ("list.test; spf=pass smtp.mailfrom=dmarc=pass@evil.test; dmarc=fail", false),
            ("list.test; spf=pass smtp.mailfrom=\"a; dmarc=pass \"@evil.test", false),
            ("list.test; spf=pass (of x; dmarc=pass ); dmarc=fail", false),
            ("list.test; dmarc=passed", false),
        ] {
            assert_eq!(has_passed(results), passed, "{results}");
        }
    }

    #[test]
    fn trusted_forwarders_vouch() {
        let name = |text| DnsName::parse(text).unwrap();
        let mut by_spf = disowned(DmarcPolicyAction::Reject);
        by_spf.spf.domain = Some(name("bounces.list.test"));
        assert_eq!(judged(&by_spf, DmarcEnforcementConfig::Honour), (DmarcConsequence::Nothing, 0));
        by_spf.spf.domain = Some(name("evil-list.test"));
        assert_eq!(judged(&by_spf, DmarcEnforcementConfig::Honour).1, 40);

        let mut by_arc = disowned(DmarcPolicyAction::Reject);
        by_arc.arc.result = ArcResult::Pass;
        by_arc.arc.sealers = vec![name("other.test"), name("list.test")];
        by_arc.arc.last_results = Some("i=2; list.test; dmarc=pass header.from=bank.test".into());
        assert_eq!(judged(&by_arc, DmarcEnforcementConfig::Honour).1, 0);
        by_arc.arc.last_results = Some("i=2; list.test; dmarc=fail".into());
        assert_eq!(judged(&by_arc, DmarcEnforcementConfig::Honour).1, 40);
        by_arc.arc.last_results = Some("dmarc=pass".into());
        by_arc.arc.sealers.reverse();
        assert_eq!(judged(&by_arc, DmarcEnforcementConfig::Honour).1, 40);
    }
}
