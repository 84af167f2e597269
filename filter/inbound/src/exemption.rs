//! Effect of the site's allow rules on the spam verdict.

use mailrook_hooks::smtp_filter::{MessageVerdict, SpamExemption};
use mailrook_smtp_proto::{EnhancedCode, ReplyCode, SmtpReply};

use crate::assessment::MessageAssessment;

/// Filter results that determine the effect of an exemption.
#[derive(Clone, Copy)]
pub(crate) struct Findings {
    /// True if a block list or the score would have rejected the message.
    pub(crate) is_refused: bool,
    /// True if a DMARC failure sends the message to Junk. No exemption covers a forged author.
    pub(crate) is_disowned: bool,
}

/// Rejects spam with `reply`, or defers it if a retry could authenticate an allowed sender.
pub(crate) fn refusal(exemption: &SpamExemption, reply: SmtpReply) -> MessageVerdict {
    MessageVerdict::Refuse(match exemption.awaits_proof {
        true => SmtpReply::new(
            ReplyCode::LocalError451,
            EnhancedCode::NOT_AUTHORISED,
            "the sender cannot be verified now, try again later",
        ),
        false => reply,
    })
}

/// Overrides the spam verdict for exempt recipients. SMTP has one reply for all recipients, so a
/// message that would have been rejected goes to Junk for the non-exempt ones.
pub(crate) fn apply(
    exemption: &SpamExemption,
    findings: Findings,
    assessment: &mut MessageAssessment,
) {
    assessment.report.add_note("rule", "allow");
    let personal = &mut assessment.personal;
    personal.allowed = Some(exemption.accounts.clone());
    let standings = &mut personal.standings.by_account;
    standings.retain(|account, _| exemption.accounts.binary_search(account).is_err());
    // One recipient's exemption says nothing about the sender's other mail.
    assessment.reputation_subjects.clear();
    if findings.is_refused {
        assessment.mark_as_spam();
    }
    let instructions = &mut assessment.instructions;
    if !findings.is_disowned {
        let junk = &mut instructions.junk_accounts;
        junk.retain(|account| exemption.accounts.binary_search(account).is_err());
        // Users at back ends have only this verdict, which they share.
        instructions.is_junk_for_all &= exemption.has_other_forwards;
        assessment.forbid_forwarding &= exemption.has_other_forwards;
    }
}

#[cfg(test)]
mod tests {
    use mailrook_types::AccountId;

    use super::*;

    #[test]
    fn spam_stays_spam_for_a_back_end_user_who_is_not_exempt() {
        for has_other_forwards in [false, true] {
            let mut assessment = MessageAssessment {
                report: Default::default(),
                instructions: Default::default(),
                accounts: vec![AccountId(1)],
                is_forwarded: has_other_forwards,
                forbid_forwarding: false,
                reputation_subjects: Vec::new(),
                is_ham_by_rules: false,
                personal: Default::default(),
            };
            let exemption = SpamExemption {
                accounts: vec![AccountId(1)],
                is_for_any: true,
                has_other_forwards,
                ..SpamExemption::default()
            };
            let findings = Findings { is_refused: true, is_disowned: false };
            apply(&exemption, findings, &mut assessment);
            assert_eq!(assessment.instructions.is_junk_for_all, has_other_forwards);
            assert!(assessment.instructions.junk_accounts.is_empty());
        }
    }
}
