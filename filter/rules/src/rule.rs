//! Access rule as the directory stores it.

use std::fmt;

use mailrook_shared_state::policies::Policy;
use mailrook_store_api::meta::{PolicyKey, PolicyKind, PolicySubject};
use mailrook_types::Timestamp;
use serde::{Deserialize, Serialize};

use crate::{ClientPattern, HeaderPattern, MailboxPattern};

/// Maximum length of a comment or a reply text. A reply line has at most 512 octets (RFC 5321
/// §4.5.3.1.5).
const TEXT_BYTES_MAX: usize = 400;

/// Access rule. The owner of its record is its scope: the site, a domain or an account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rule {
    /// Short id, which stays the same when the rule is changed.
    pub id: String,
    /// Mail that the rule applies to.
    pub conditions: Conditions,
    /// Action to take on matching mail.
    pub action: Action,
    /// Time from which the rule no longer applies.
    pub expires: Option<Timestamp>,
    /// Note for administrators.
    pub comment: Option<String>,
    /// Text of the rejection.
    pub message: Option<String>,
    /// Time at which the rule was added.
    pub created: Timestamp,
    /// True for a rule of the site that takes precedence over all rules that are not enforced.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub enforced: bool,
}

/// Conditions of a rule, all of which must hold.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Conditions {
    /// Envelope sender, address in `From`, or address of the logged-in user.
    pub sender: Option<MailboxPattern>,
    /// Address of the SMTP client.
    pub client: Option<ClientPattern>,
    /// Envelope recipient, or the address that it finally resolves to.
    pub recipient: Option<MailboxPattern>,
    /// Header field.
    pub header: Option<HeaderPattern>,
    /// Source of the mail: inbound, submitted or either.
    pub origin: Origin,
}

/// Source of the mail that a rule applies to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Origin {
    /// Inbound mail from a remote host.
    #[default]
    Inbound,
    /// From a user, a device with a relay permission, or a local program.
    Submitted,
    /// Both inbound and submitted mail.
    Any,
}

/// Action of a rule, ordered from the mildest to the strictest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Action {
    /// Exempt it from the built-in spam filter.
    Allow,
    /// Deliver it to the Junk mailbox.
    Junk,
    /// Queue it on hold.
    Hold,
    /// Accept and drop it.
    Discard,
    /// Refuse it.
    Reject,
}

impl Policy for Rule {
    const KIND: PolicyKind = PolicyKind::RULE;
}

impl Rule {
    /// Key of the rule's record. A scope has one rule for each set of conditions.
    pub fn key(&self, scope: PolicySubject) -> PolicyKey {
        PolicyKey { name: self.conditions.to_string(), ..PolicyKey::of(Rule::KIND, scope) }
    }

    /// True if the rule no longer applies.
    pub fn has_expired(&self, now: Timestamp) -> bool {
        self.expires.is_some_and(|expires| expires <= now)
    }

    /// Checks that the rule can have an effect, and that an untrusted sender cannot exploit it.
    ///
    /// # Errors
    /// Returns a message that names the cause.
    pub fn check(&self) -> Result<(), String> {
        let Conditions { sender, recipient, .. } = &self.conditions;
        let allows = self.action == Action::Allow;
        let is_printable = |text: &String| text.bytes().all(|byte| (b' '..=b'~').contains(&byte));
        let mut texts = self.comment.iter().chain(&self.message);
        let problem = if self.conditions.count() == 0 {
            "a rule needs at least one condition: a sender, a client, a recipient or a header"
        } else if *recipient == Some(MailboxPattern::null_sender()) {
            "<> is the sender of bounces and cannot be used as a recipient"
        } else if allows && sender.as_ref().is_some_and(|one| one.domain().is_none()) {
            "an allow rule for a sender needs a domain, because SPF or DKIM must authenticate it"
        } else if allows && self.conditions.count() == 1 && self.conditions.header.is_some() {
            "anyone can forge a header field: add a sender or a client to this allow rule"
        } else if self.message.is_some() && self.action != Action::Reject {
            "only a reject rule can have a message for the sender; use a comment for a note"
        } else if !self.message.iter().all(is_printable) {
            "the message must be one line of ASCII text, because it is sent in an SMTP reply"
        } else if texts.any(|text| text.len() > TEXT_BYTES_MAX) {
            return Err(format!("a comment or message must be at most {TEXT_BYTES_MAX} bytes"));
        } else {
            return Ok(());
        };
        Err(problem.to_owned())
    }
}

impl Conditions {
    /// Number of patterns.
    pub(crate) fn count(&self) -> usize {
        let given = self.specificity().into_iter();
        given.filter(|rank| *rank > 0).count()
    }

    /// Specificity of each pattern, in order of precedence; 0 for an absent pattern.
    pub(crate) fn specificity(&self) -> [usize; 4] {
        let of_client = |client: ClientPattern| 1 + usize::from(client.prefix_len());
        [
            (self.recipient.as_ref()).map_or(0, MailboxPattern::specificity),
            self.sender.as_ref().map_or(0, MailboxPattern::specificity),
            self.client.map_or(0, of_client),
            self.header.as_ref().map_or(0, HeaderPattern::specificity),
        ]
    }
}

/// The text is the name of the rule's record, so it must not change.
impl fmt::Display for Conditions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let origin = match self.origin {
            Origin::Inbound => None,
            Origin::Submitted => Some("origin submitted".to_owned()),
            Origin::Any => Some("origin any".to_owned()),
        };
        let parts = [
            self.sender.as_ref().map(|one| format!("sender {one}")),
            self.client.map(|one| format!("client {one}")),
            (self.recipient.as_ref()).map(|one| format!("recipient {one}")),
            self.header.as_ref().map(|one| format!("header \"{one}\"")),
            origin,
        ];
        let parts: Vec<String> = parts.into_iter().flatten().collect();
        f.write_str(&parts.join(", "))
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Action::Allow => "allow",
            Action::Junk => "junk",
            Action::Hold => "hold",
            Action::Discard => "discard",
            Action::Reject => "reject",
        })
    }
}
