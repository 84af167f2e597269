//! The mail that a pause applies to.

use std::{fmt, time::Duration};

use mailrook_mime::{parse_address_list, parse_header_fields, parse_message_ids};
use mailrook_store_api::shard::ClaimedDeliveryJob;
use mailrook_types::{Address, Domain, ReversePath};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::DeliveryAttempt;

/// Number of header octets searched for `From` and `Message-ID`.
const HEADER_LEN_MAX: usize = 64 << 10;

/// Timeout for reading the header; it allows for a leader election.
const HEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum length of a `Message-ID` that identifies a message, which bounds a provider's row.
const MESSAGE_ID_LEN_MAX: usize = 250;

/// Parts of the reason for a postponement, which is a stored format (see `deferral_kind.rs`): the
/// words before the scope, and the beginnings of a message's and a mailbox's scope.
const THROTTLING: &str = " is throttling ";
const MESSAGE: &str = "the message ";
const MAILBOX: &str = "delivery to ";

/// Part of a provider's mail. The default is all of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PauseScope {
    pub(super) subject: Subject,
    /// Restricts the scope to one recipient domain.
    pub(super) destination: Option<Domain>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Subject {
    #[default]
    All,
    /// Domain of the envelope sender or of the author.
    SenderDomain(Domain),
    /// Address of the envelope sender or of the author, in lower case.
    Sender(String),
    /// [`Origin::message`].
    Message(String),
    /// Address, in lower case.
    Mailbox(String),
}

/// Properties of a job that a reply can name.
#[derive(Clone, Debug)]
pub(crate) struct MailTraits {
    pub(super) destination: Domain,
    /// Recipients in the order of the job, in lower case.
    pub(super) mailboxes: Vec<String>,
    /// Envelope sender and, once the header has been read, author, in lower case.
    pub(super) senders: Vec<String>,
    pub(super) envelope_domain: Option<Domain>,
    /// `None` until the header has been read, which healthy delivery never does.
    pub(super) origin: Option<Origin>,
}

#[derive(Clone, Debug)]
pub(super) struct Origin {
    pub(super) author_domain: Option<Domain>,
    /// The `Message-ID`, or else the log ID.
    pub(super) message: String,
}

impl PauseScope {
    /// True for all mail to the provider.
    pub fn is_wide(&self) -> bool {
        *self == PauseScope::default()
    }

    /// True if the scope is no wider than one message or mailbox.
    pub fn is_individual(&self) -> bool {
        matches!(self.subject, Subject::Message(_) | Subject::Mailbox(_))
    }

    /// Returns the reason for a postponement by a pause of this scope, in its stored format.
    pub(super) fn reason(&self, provider: &dyn fmt::Display, reply: &dyn fmt::Display) -> String {
        format!("{provider}{THROTTLING}{self}: {reply}")
    }

    /// True if the reason for a postponement is an [individual](Self::is_individual) pause.
    pub(crate) fn is_individual_in(reason: &str) -> bool {
        let scope = reason.split_once(THROTTLING).map_or("", |(_, scope)| scope);
        scope.starts_with(MESSAGE) || scope.starts_with(MAILBOX)
    }

    pub(super) fn needs_header(&self) -> bool {
        !matches!(self.subject, Subject::All | Subject::Mailbox(_))
    }

    pub(super) fn covers(&self, mail: &MailTraits) -> bool {
        self.destination.as_ref().is_none_or(|domain| *domain == mail.destination)
            && match &self.subject {
                Subject::All => true,
                Subject::SenderDomain(domain) => mail.sender_domains().any(|own| own == domain),
                Subject::Sender(address) => mail.senders.contains(address),
                Subject::Message(id) => mail.origin.as_ref().is_some_and(|own| own.message == *id),
                Subject::Mailbox(address) => mail.mailboxes.contains(address),
            }
    }
}

/// Completes "… is throttling".
impl fmt::Display for PauseScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.subject {
            Subject::All => f.write_str("delivery")?,
            Subject::SenderDomain(domain) => write!(f, "the sender domain {domain}")?,
            Subject::Sender(address) => write!(f, "the sender {address}")?,
            Subject::Message(id) => write!(f, "{MESSAGE}{id}")?,
            Subject::Mailbox(address) => return write!(f, "{MAILBOX}{address}"),
        }
        self.destination.iter().try_for_each(|domain| write!(f, " for {domain}"))
    }
}

impl MailTraits {
    pub(crate) fn of(job: &ClaimedDeliveryJob) -> MailTraits {
        let mailboxes = job.recipients.iter().map(|(_, to)| to.address.to_string().to_lowercase());
        let sender = match &job.envelope.reverse_path {
            ReversePath::Address(sender) => Some(sender),
            ReversePath::Null => None,
        };
        MailTraits {
            destination: job.destination.clone(),
            mailboxes: mailboxes.collect(),
            senders: Vec::from_iter(sender.map(|sender| sender.to_string().to_lowercase())),
            envelope_domain: sender.map(|sender| sender.domain.clone()),
            origin: None,
        }
    }

    /// Describes mail of which only a recipient is known.
    pub(super) fn for_recipient(to: &Address) -> MailTraits {
        let (destination, mailboxes) = (to.domain.clone(), vec![to.to_string().to_lowercase()]);
        MailTraits { destination, mailboxes, senders: vec![], envelope_domain: None, origin: None }
    }

    /// Reads the header, unless that has been done. An unreadable one counts as empty.
    pub(crate) async fn read_header(&mut self, attempt: &DeliveryAttempt) {
        if self.origin.is_some() {
            return;
        }
        let head = timeout(HEADER_TIMEOUT, attempt.body.read_head(HEADER_LEN_MAX)).await;
        let head = head.ok().and_then(Result::ok).unwrap_or_default();
        let field = |name| parse_header_fields(&head).find(|field| field.has_name(name));
        let authors = field("From").map(|from| parse_address_list(from.value)).unwrap_or_default();
        let author = authors.into_iter().find(|author| author.host.is_some());
        let (local, host) = author.map_or((None, None), |author| (author.mailbox, author.host));
        if let (Some(local), Some(host)) = (&local, &host) {
            let address = [&local[..], b"@", &host[..]].concat();
            self.senders.push(String::from_utf8_lossy(&address).to_lowercase());
        }
        let id = field("Message-ID").and_then(|id| parse_message_ids(id.value).next());
        let id = id.filter(|id| id.len() <= MESSAGE_ID_LEN_MAX);
        let log_id = || attempt.job.envelope.log_id.clone();
        self.origin = Some(Origin {
            author_domain: host.and_then(|host| Domain::parse(str::from_utf8(&host).ok()?).ok()),
            message: id.map_or_else(log_id, |id| format!("<{}>", id.escape_ascii())),
        });
    }

    /// Lists the author's domain, then the envelope sender's.
    pub(super) fn sender_domains(&self) -> impl Iterator<Item = &Domain> {
        let author = self.origin.iter().filter_map(|origin| origin.author_domain.as_ref());
        author.chain(&self.envelope_domain)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_reason_keeps_the_kind_of_scope_whatever_the_reply_says() {
        let address = || "a@a.test".to_owned();
        for subject in [
            Subject::All,
            Subject::SenderDomain(Domain::parse("a.test").unwrap()),
            Subject::Sender(address()),
            Subject::Message("<m>".to_owned()),
            Subject::Mailbox(address()),
        ] {
            let scope = PauseScope { subject, destination: Domain::parse("b.test").ok() };
            let reason = scope.reason(&"mx.test", &"421 mx is throttling the message");
            assert_eq!(PauseScope::is_individual_in(&reason), scope.is_individual(), "{reason}");
        }
    }
}
