//! The mail that a pause applies to.

use std::{fmt, time::Duration};

use mailrook_mime::{parse_address_list, parse_header_fields, parse_message_ids};
use mailrook_store_api::shard::ClaimedDeliveryJob;
use mailrook_types::{Domain, ReversePath};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::DeliveryAttempt;

/// Number of header octets searched for `From` and `Message-ID`.
const HEADER_LEN_MAX: usize = 64 << 10;

/// Timeout for reading the header; it allows for a leader election.
const HEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum length of a `Message-ID` that identifies a message, which bounds a provider's row.
const MESSAGE_ID_LEN_MAX: usize = 250;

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

    pub(super) fn needs_header(&self) -> bool {
        matches!(self.subject, Subject::SenderDomain(_) | Subject::Message(_))
    }

    pub(super) fn covers(&self, mail: &MailTraits) -> bool {
        self.destination.as_ref().is_none_or(|domain| *domain == mail.destination)
            && match &self.subject {
                Subject::All => true,
                Subject::SenderDomain(domain) => mail.sender_domains().any(|own| own == domain),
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
            Subject::Message(id) => write!(f, "the message {id}")?,
            Subject::Mailbox(address) => return write!(f, "delivery to {address}"),
        }
        self.destination.iter().try_for_each(|domain| write!(f, " for {domain}"))
    }
}

impl MailTraits {
    pub(crate) fn of(job: &ClaimedDeliveryJob) -> MailTraits {
        let mailboxes = job.recipients.iter().map(|(_, to)| to.address.to_string().to_lowercase());
        MailTraits {
            destination: job.destination.clone(),
            mailboxes: mailboxes.collect(),
            envelope_domain: match &job.envelope.reverse_path {
                ReversePath::Address(sender) => Some(sender.domain.clone()),
                ReversePath::Null => None,
            },
            origin: None,
        }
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
        let host = authors.into_iter().find_map(|author| author.host);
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
