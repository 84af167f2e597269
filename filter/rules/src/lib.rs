//! Access rules for mail, and restrictions on the senders who may send to an alias.
//!
//! A [`Rule`] is a policy record of the site, a domain or an account. Front ends compile all rules
//! into a [`RuleIndex`]; for each message, a [`RuleMatcher`] finds the rule that applies to each
//! [`Destination`]. The cost depends on the number of matching rules, not of all rules.
//!
//! *Architecture Invariant:* this crate decides and counts. It knows no SMTP session, verifies
//! neither SPF nor DKIM, and delivers nothing.

mod alias_paths;
mod alias_senders;
mod cow_map;
mod former_recipients;
mod header;
mod hits;
mod index;
mod matcher;
mod pattern;
mod rule;
#[cfg(test)]
mod tests;

pub use alias_paths::AliasPaths;
pub use alias_senders::{AliasAccess, AliasRestrictions, AliasSender, AliasSenders, NestedSenders};
pub use former_recipients::FormerRecipients;
pub use header::HeaderPattern;
pub use hits::{HitCounter, Hits, forget_hits, read_hits};
pub use index::RuleIndex;
pub use matcher::{Destination, Envelope, RuleMatch, RuleMatcher, SenderProof};
pub use pattern::{ClientPattern, MailboxPattern};
pub use rule::{Action, Conditions, Origin, Rule};
