//! Finds the recipients of a submission whose answers its user wants.

use mailrook_mime::{HeaderField, decode_header, parse_header_fields};
use mailrook_smtp_proto::SmtpReply;
use mailrook_types::{Address, ReversePath};

use super::DeliveryContext;
use crate::transaction::MailTransaction;

/// Fields of automatic replies, redirected mail (RFC 5322 §3.6.6) and mail that a list distributes.
const IMPERSONAL_FIELDS: [&str; 5] =
    ["X-Autoreply", "X-Autorespond", "Resent-From", "Resent-To", "List-Id"];

/// Words in the addresses and subjects with which users leave a list (RFC 2369 §3.2).
const UNSUBSCRIBE_WORDS: [&str; 5] = ["unsub", "leave", "remove", "optout", "signoff"];

/// Remote recipients whom a user wrote to in person, with their positions in the transaction.
pub(super) struct Correspondents(Vec<(usize, Address)>);

impl Correspondents {
    pub(super) fn of(
        context: &DeliveryContext<'_>,
        transaction: &MailTransaction,
        octets: &[u8],
    ) -> Correspondents {
        let sender = &transaction.mail.reverse_path;
        let is_personal = context.logged_in().is_some()
            && *sender != ReversePath::Null
            && context.vouches_for(sender)
            && !parse_header_fields(octets).any(|field| is_impersonal(&field));
        if !is_personal {
            return Correspondents(Vec::new());
        }
        let routes = transaction.recipients.iter().map(|rcpt| &rcpt.resolved);
        let wanted = routes
            .enumerate()
            .filter(|(_, route)| !route.is_local() && !is_for_unsubscribing(&route.address));
        Correspondents(wanted.map(|(at, route)| (at, route.address.clone())).collect())
    }

    /// Tells the filter of those for whom the message was accepted.
    pub(super) fn record(mut self, context: &DeliveryContext<'_>, replies: &[SmtpReply]) {
        self.0.retain(|(at, _)| replies.get(*at).is_some_and(|reply| !reply.code.is_failure()));
        if !self.0.is_empty()
            && let Some(user) = context.logged_in()
            && let Some(filter) = &context.shared.dependencies.filter
        {
            let addresses = Vec::from_iter(self.0.into_iter().map(|(_, address)| address));
            filter.record_correspondents(user.record.id, &addresses);
        }
    }
}

fn is_impersonal(field: &HeaderField<'_>) -> bool {
    let value = || decode_header(field.value).trim().to_lowercase();
    if field.has_name("Auto-Submitted") {
        // RFC 3834 §5.
        !value().starts_with("no")
    } else if field.has_name("Precedence") {
        matches!(value().as_str(), "bulk" | "junk" | "list" | "auto_reply")
    } else if field.has_name("Content-Type") {
        // Read receipts (RFC 8098 §3).
        value().starts_with("multipart/report")
    } else if field.has_name("Subject") {
        let subject = value();
        subject.contains("unsubscribe") || UNSUBSCRIBE_WORDS.contains(&subject.as_str())
    } else {
        IMPERSONAL_FIELDS.iter().any(|name| field.has_name(name))
    }
}

fn is_for_unsubscribing(address: &Address) -> bool {
    let local = address.local.as_str().to_lowercase();
    let mut words = local.split(['-', '+', '.', '_', '=']);
    local.contains("unsubscribe") || words.any(|word| UNSUBSCRIBE_WORDS.contains(&word))
}
