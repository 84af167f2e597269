//! Mail transaction of a session: sender, recipients, and the received part of the message.

use std::sync::Arc;

use mailrook_hooks::smtp_filter::RecipientInfo;
use mailrook_smtp_proto::{
    EnhancedCode, MailCommand, NotifyParameter, OriginalRecipient, ReplyCode, SmtpReply,
};
use mailrook_store_api::TransmissionBegin;
use mailrook_types::Address;

use crate::{
    access_rules::TransactionRules,
    journal::JournalIndex,
    message_buffer::MessageBuffer,
    policy::recipient::{RecipientRoute, RemoteDelivery},
};

/// Maximum number of accounts that the recipients of one message may expand to: ten times RCPTMAX,
/// to allow for aliases.
const TARGETS_MAX: usize = 10_000;

/// Mail transaction, from MAIL to the reply after the end of data.
pub(crate) struct MailTransaction {
    /// Sender and parameters of MAIL.
    pub(crate) mail: MailCommand,
    /// Accepted recipients in order. With LMTP each gets a reply.
    pub(crate) recipients: Vec<AcceptedRecipient>,
    /// Time of the MAIL command.
    pub(crate) begun: TransmissionBegin,
    /// Time of the last reply before MAIL, if the entire transaction could have been sent right
    /// after it: unlike DATA, BDAT need not wait for any reply (RFC 3030 §2).
    pub(crate) earliest_begin: Option<TransmissionBegin>,
    /// Revision of the account-to-back-end assignments before the first recipient was resolved, if
    /// known.
    pub(crate) homes_revision: Option<u64>,
    /// Journals read at the first RCPT, since the directory may be down at the end of data.
    pub(crate) journals: Option<Arc<JournalIndex>>,
    /// Access rules as they were at the first recipient.
    pub(crate) rules: TransactionRules,
    /// Message data received so far.
    pub(crate) body: Option<MessageBuffer>,
}

/// Accepted recipient.
pub(crate) struct AcceptedRecipient {
    /// Accounts and addresses that the recipient resolves to.
    pub(crate) resolved: RecipientRoute,
    /// DSNs that the sender requested (NOTIFY).
    pub(crate) notify: Option<NotifyParameter>,
    /// Original recipient address (ORCPT).
    pub(crate) original: Option<OriginalRecipient>,
}

impl AcceptedRecipient {
    /// Excludes the recipient from delivery and DSNs. It keeps its position in the list, because
    /// each recipient may need a reply.
    pub(crate) fn exclude(&mut self) {
        self.resolved.targets.clear();
        self.resolved.remote = RemoteDelivery::NoRemote;
        self.resolved.external.clear();
        self.disable_reports();
    }

    /// Moves the destinations that `takes` selects to a new recipient; `None` if there are none.
    pub(crate) fn split_off(
        &mut self,
        takes: impl Fn(&Address) -> bool,
    ) -> Option<AcceptedRecipient> {
        let mut taken = AcceptedRecipient {
            resolved: self.resolved.clone(),
            notify: self.notify,
            original: self.original.clone(),
        };
        taken.resolved.retain(&takes);
        self.resolved.retain(|address| !takes(address));
        if self.resolved.delivery_count() == 0 {
            self.exclude();
        }
        (taken.resolved.delivery_count() > 0).then_some(taken)
    }

    /// Disables all DSNs (`NOTIFY=NEVER`).
    pub(crate) fn disable_reports(&mut self) {
        self.notify = Some(NotifyParameter { success: false, failure: false, delay: false });
    }

    /// Disables all DSNs except bounces.
    pub(crate) fn report_failures_only(&mut self) {
        self.notify = Some(NotifyParameter {
            success: false,
            // RFC 3461 §4.1: without NOTIFY, failures are reported.
            failure: self.notify.is_none_or(|notify| notify.failure),
            delay: false,
        });
    }

    /// Converts the recipient to the form that filters receive.
    pub(crate) fn to_recipient_info(&self) -> RecipientInfo<'_> {
        let accounts = self.resolved.targets.iter().map(|target| target.account);
        RecipientInfo {
            address: &self.resolved.address,
            accounts: accounts.collect(),
            is_forwarded: !self.resolved.is_local(),
        }
    }
}

/// Checks if the message may have another recipient.
pub(crate) fn check_count(
    earlier: &[AcceptedRecipient],
    route: &RecipientRoute,
) -> Result<(), SmtpReply> {
    let earlier: usize = earlier.iter().map(|rcpt| rcpt.resolved.delivery_count()).sum();
    if earlier + route.delivery_count() <= TARGETS_MAX {
        return Ok(());
    }
    let text = "the recipients of this message expand to too many addresses";
    Err(SmtpReply::new(ReplyCode::InsufficientStorage452, EnhancedCode::TOO_MANY_RECIPIENTS, text))
}

impl MailTransaction {
    /// Starts a transaction with MAIL.
    pub(crate) fn new(mail: MailCommand, last_reply: TransmissionBegin) -> MailTransaction {
        MailTransaction {
            mail,
            recipients: Vec::new(),
            begun: TransmissionBegin::now(),
            earliest_begin: Some(last_reply),
            homes_revision: None,
            rules: TransactionRules::default(),
            journals: None,
            body: None,
        }
    }
}
