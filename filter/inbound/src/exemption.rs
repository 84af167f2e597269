//! Effect of the site's allow rules on the spam verdict.

use mailrook_filter_api::SpamExemption;

use crate::assessment::MessageAssessment;

/// Findings that an exemption interacts with.
#[derive(Clone, Copy)]
pub(crate) struct Findings {
    /// True if a block list or the score would have rejected the message.
    pub(crate) is_refused: bool,
    /// True if a DMARC failure sends the message to Junk. No exemption covers a forged author.
    pub(crate) is_disowned: bool,
}

/// Lifts the spam verdict for the exempt recipients. SMTP has one reply for all recipients, so the
/// others get a message in Junk that would have been rejected.
pub(crate) fn apply(
    exemption: &SpamExemption,
    findings: Findings,
    assessment: &mut MessageAssessment,
) {
    assessment.report.add_note("rule", "allow");
    // One recipient's exemption says nothing about the sender's other mail.
    assessment.reputation_subjects.clear();
    let instructions = &mut assessment.instructions;
    if findings.is_refused {
        instructions.junk_accounts.clone_from(&assessment.accounts);
        assessment.forbid_forwarding = true;
    }
    if !findings.is_disowned {
        let junk = &mut instructions.junk_accounts;
        junk.retain(|account| exemption.accounts.binary_search(account).is_err());
        instructions.is_junk_for_all = false;
        assessment.forbid_forwarding &= exemption.has_other_forwards;
    }
}
