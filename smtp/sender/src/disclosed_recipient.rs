//! The recipient as a DSN may disclose it: the address that the message was originally sent to.
//! Users who forward their mail need not reveal the forwarding target.

use std::borrow::Cow;

use mailrook_store_api::shard::{QueuedMessageOrigin, QueuedRecipient};
use mailrook_types::{Address, Domain};

/// A recipient, with the address that DSNs may disclose.
pub(crate) struct DisclosedRecipient<'a> {
    recipient: &'a QueuedRecipient,
    /// Local address that forwarded to the recipient.
    disclosed_address: Option<Address>,
}

impl<'a> DisclosedRecipient<'a> {
    /// Determines the address that DSNs may disclose for a recipient of a message with the given
    /// `origin`.
    pub(crate) fn new(
        recipient: &'a QueuedRecipient,
        origin: QueuedMessageOrigin,
    ) -> DisclosedRecipient<'a> {
        let leads_on = matches!(
            origin,
            QueuedMessageOrigin::Forward
                | QueuedMessageOrigin::Inbound(_)
                | QueuedMessageOrigin::Deferred(..)
                | QueuedMessageOrigin::EnforcedJunk(..)
                | QueuedMessageOrigin::LocalRedirect(_)
        );
        let original = recipient.original_recipient.as_ref().filter(|_| leads_on);
        let known = original.and_then(|(_, address)| Address::parse_lenient(address).ok());
        DisclosedRecipient {
            recipient,
            disclosed_address: known
                .filter(|known| known.to_lowercase() != recipient.address.to_lowercase()),
        }
    }

    /// Address that the message was sent to.
    pub(crate) fn address(&self) -> &Address {
        self.disclosed_address.as_ref().unwrap_or(&self.recipient.address)
    }

    /// True if the recipient is a forwarding target, whose address DSNs must not disclose.
    pub(crate) fn is_forwarded(&self) -> bool {
        self.disclosed_address.is_some()
    }

    /// The recipient's domain, or `None` if it must stay hidden.
    pub(crate) fn domain(&self) -> Option<&Domain> {
        match self.disclosed_address {
            None => Some(&self.recipient.address.domain),
            Some(_) => None,
        }
    }

    /// Replaces the hidden address in a text with the disclosed address.
    pub(crate) fn redact<'t>(&self, text: &'t str) -> Cow<'t, str> {
        let Some(known) = &self.disclosed_address else {
            return Cow::Borrowed(text);
        };
        let behind = &self.recipient.address;
        let text = replace_word(text, &behind.to_string(), &known.to_string());
        Cow::Owned(replace_word(&text, behind.local.as_str(), known.local.as_str()))
    }
}

/// Replaces each `word` by `by`, ignoring case, unless it is part of a longer word.
pub(crate) fn replace_word(text: &str, word: &str, by: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    let mut before = None;
    while let Some(first) = rest.chars().next() {
        let found = rest.get(..word.len()).filter(|found| found.eq_ignore_ascii_case(word));
        let is_part = |c: Option<char>| c.is_some_and(char::is_alphanumeric);
        let len = match found {
            Some(found)
                if !is_part(before)
                    && !is_part(rest[found.len()..].chars().next())
                    && !found.is_empty() =>
            {
                out.push_str(by);
                found.len()
            }
            _ => {
                out.push(first);
                first.len_utf8()
            }
        };
        before = rest[..len].chars().next_back();
        rest = &rest[len..];
    }
    out
}

#[cfg(test)]
mod tests {
    use mailrook_store_api::shard::DeduplicationKey;

    use super::*;
    use crate::testing::recipient;

    #[test]
    fn nobody_learns_what_is_behind_an_address() {
        let mut to = recipient("private.carol@home.test");
        to.original_recipient = Some(("rfc822".to_owned(), "carol@example.test".to_owned()));
        let known = DisclosedRecipient::new(&to, QueuedMessageOrigin::Forward);
        assert_eq!(known.address().to_string(), "carol@example.test");
        assert_eq!((known.is_forwarded(), known.domain()), (true, None));
        for (text, told) in [
            ("550 <Private.Carol@home.test>: unknown", "550 <carol@example.test>: unknown"),
            ("550 no user private.carol here", "550 no user carol here"),
            ("550 private.caroline ist unbekännt", "550 private.caroline ist unbekännt"),
        ] {
            assert_eq!(known.redact(text), told);
        }
        // A sender who used this address knows it, whatever ORCPT contains.
        let known = DisclosedRecipient::new(&to, QueuedMessageOrigin::Submission);
        assert_eq!(known.address(), &to.address);
        assert_eq!(known.redact("550 private.carol"), "550 private.carol");
        let same = recipient("a@b.test");
        assert!(
            !DisclosedRecipient::new(
                &same,
                QueuedMessageOrigin::Inbound(DeduplicationKey([0; 32]))
            )
            .is_forwarded()
        );
    }
}
