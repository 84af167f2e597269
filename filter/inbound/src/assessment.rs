//! State of a message during filtering.

use mailrook_hooks::smtp_filter::{DeliveryInstructions, MessageVerdict, ReceivedMessage};
use mailrook_types::AccountId;

use crate::{ReputationSubject, personal::PersonalFindings, spam_report::SpamReport};

/// Spam evidence collected for a message so far, and its delivery instructions.
pub(crate) struct MessageAssessment {
    pub(crate) report: SpamReport,
    pub(crate) instructions: DeliveryInstructions,
    /// Accounts that get the message, without duplicates.
    pub(crate) accounts: Vec<AccountId>,
    /// True if any recipient forwards to a remote host.
    pub(crate) is_forwarded: bool,
    /// True if the message is spam that must not be forwarded.
    pub(crate) forbid_forwarding: bool,
    /// Domain and network whose reputation the verdict updates.
    pub(crate) reputation_subjects: Vec<ReputationSubject>,
    /// True if nothing but the classifier can have made the message spam.
    pub(crate) is_ham_by_rules: bool,
    pub(crate) personal: PersonalFindings,
}

/// Outcome for a message that the filter does not let through.
pub(crate) struct RejectedMessage {
    pub(crate) verdict: MessageVerdict,
    pub(crate) report: SpamReport,
    /// Short reason for the log.
    pub(crate) reason: &'static str,
}

impl MessageAssessment {
    pub(crate) fn new(message: &ReceivedMessage<'_>) -> MessageAssessment {
        let recipients = message.recipients.iter();
        let accounts = recipients.flat_map(|recipient| &recipient.accounts);
        let mut accounts: Vec<AccountId> = accounts.copied().collect();
        accounts.sort_unstable();
        accounts.dedup();
        MessageAssessment {
            report: SpamReport::default(),
            instructions: DeliveryInstructions::default(),
            accounts,
            is_forwarded: message.recipients.iter().any(|rcpt| rcpt.is_forwarded),
            forbid_forwarding: false,
            reputation_subjects: Vec::new(),
            is_ham_by_rules: false,
            personal: PersonalFindings::default(),
        }
    }

    /// Sends the message to Junk for all accounts, and forbids forwarding it.
    pub(crate) fn mark_as_spam(&mut self) {
        self.instructions.junk_accounts.clone_from(&self.accounts);
        self.instructions.is_junk_for_all = true;
        self.forbid_forwarding = true;
        self.is_ham_by_rules = false;
    }

    pub(crate) fn reject(
        self,
        judgement: MessageVerdict,
        why: &'static str,
    ) -> Box<RejectedMessage> {
        Box::new(RejectedMessage { verdict: judgement, report: self.report, reason: why })
    }
}
