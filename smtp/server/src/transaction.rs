//! Mail transaction of a session: sender, recipients, and the received part of the message.

use mailrook_mail_filter::RecipientInfo;
use mailrook_smtp_proto::{
    EnhancedCode, MailCommand, NotifyParameter, OriginalRecipient, ReplyCode, SmtpReply,
};
use mailrook_store_api::TransmissionBegin;

use crate::{
    message_buffer::MessageBuffer,
    policy::recipient::{RecipientRoute, RemoteDelivery},
};

/// Accounts behind all recipients of one message: ten times RCPTMAX, to allow for aliases.
const TARGETS_MAX: usize = 10_000;

/// Mail transaction, from MAIL to the reply after the text.
pub(crate) struct MailTransaction {
    /// Sender and parameters of MAIL.
    pub(crate) mail: MailCommand,
    /// Accepted recipients in order. With LMTP each gets a reply.
    pub(crate) recipients: Vec<AcceptedRecipient>,
    /// Moment of MAIL.
    pub(crate) begun: TransmissionBegin,
    /// Moment of our last reply before MAIL, if the whole transaction may have been sent right after it: unlike DATA,
    /// BDAT need not wait for any reply (RFC 3030 §2).
    pub(crate) earliest_begin: Option<TransmissionBegin>,
    /// Text received so far.
    pub(crate) body: Option<MessageBuffer>,
}

/// Accepted recipient.
pub(crate) struct AcceptedRecipient {
    /// Accounts and addresses behind it.
    pub(crate) resolved: RecipientRoute,
    /// Reports that the sender wants.
    pub(crate) notify: Option<NotifyParameter>,
    /// Address as the sender first gave it.
    pub(crate) original: Option<OriginalRecipient>,
}

impl AcceptedRecipient {
    /// Excludes the recipient from delivery and reports. Its place among the recipients stays, as each may have a
    /// reply.
    pub(crate) fn exclude(&mut self) {
        self.resolved.targets.clear();
        self.resolved.remote = RemoteDelivery::NoRemote;
        self.disable_reports();
    }

    /// Disables all reports (`NOTIFY=NEVER`).
    pub(crate) fn disable_reports(&mut self) {
        self.notify = Some(NotifyParameter {
            success: false,
            failure: false,
            delay: false,
        });
    }

    /// Disables all reports except those of failure.
    pub(crate) fn report_failures_only(&mut self) {
        self.notify = Some(NotifyParameter {
            success: false,
            // RFC 3461 §4.1: without NOTIFY, failures are reported.
            failure: self.notify.is_none_or(|notify| notify.failure),
            delay: false,
        });
    }

    /// Recipient in the form for filters.
    pub(crate) fn to_recipient_info(&self) -> RecipientInfo<'_> {
        let accounts = self.resolved.targets.iter().map(|target| target.account);
        RecipientInfo {
            address: &self.resolved.address,
            accounts: accounts.collect(),
            is_forwarded: self.resolved.remote != RemoteDelivery::NoRemote,
        }
    }
}

/// Checks if the message may have another recipient.
pub(crate) fn check_count(
    earlier: &[AcceptedRecipient],
    route: &RecipientRoute,
) -> Result<(), SmtpReply> {
    let earlier: usize = earlier
        .iter()
        .map(|rcpt| rcpt.resolved.delivery_count())
        .sum();
    if earlier + route.delivery_count() <= TARGETS_MAX {
        return Ok(());
    }
    let text = "too many addresses behind the recipients of one message";
    Err(SmtpReply::new(
        ReplyCode::InsufficientStorage452,
        EnhancedCode::TOO_MANY_RECIPIENTS,
        text,
    ))
}

impl MailTransaction {
    /// Starts a transaction with MAIL.
    pub(crate) fn new(mail: MailCommand, last_reply: TransmissionBegin) -> MailTransaction {
        MailTransaction {
            mail,
            recipients: Vec::new(),
            begun: TransmissionBegin::now(),
            earliest_begin: Some(last_reply),
            body: None,
        }
    }
}
