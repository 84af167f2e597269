//! Mail authentication: verifies incoming mail, and signs outgoing mail.
//!
//! - [`MessageAuthenticator`] checks SPF (RFC 7208), DKIM (RFC 6376), DMARC (RFC 9989) and ARC (RFC 8617). Its
//!   [`AuthenticationResults`] also write the header field of that name (RFC 8601).
//! - [`one_click_unsubscribe_uri`] checks that a stored message allows one-click unsubscribing (RFC 8058).
//! - [`DkimSigner`] signs outgoing messages, and seals forwarded ones.
//! - [`DomainDkimKeys`] are a domain's keys with their selectors and states, as stored in the directory.
//!
//! A failed DNS lookup yields a *temporary error*, which callers cannot mistake for a failed check.
//! [`limits`] bounds the work that an attacker can cause: lookups, time, signatures and header
//! fields.
//!
//! *Architecture Invariant:* this crate knows nothing of SMTP sessions or the store, and never
//! rejects mail: it reports results and requested policies, and the caller decides.

mod arc;
mod authentication_results;
mod authenticator;
mod canonicalization;
mod dkim;
mod dmarc;
mod field_writer;
mod keys;
pub mod limits;
mod message;
mod one_click;
mod possible_addresses;
mod results_header;
mod sign;
mod spf;
mod structured_text;
mod tag_list;
#[cfg(test)]
mod tests;
mod timed_resolver;

pub use arc::{ArcChain, ArcResult};
pub use authentication_results::AuthenticationResults;
pub use authenticator::MessageAuthenticator;
pub use dkim::{DkimResult, DkimSignature, DkimVerificationError, SigningIdentity};
pub use dmarc::{
    ClaimedAuthors, DmarcAlignment, DmarcLookupResult, DmarcOutcome, DmarcPolicyAction,
    DmarcRecord, DmarcResult, DmarcTreeWalk, DomainAuthentication, PublicSuffixFlag,
    organisational_domain, parse_report_uris, tree_walk_names,
};
pub use keys::{DkimAlgorithm, DkimKeyError, DkimKeyState, DkimSelectorKey, DomainDkimKeys};
pub use one_click::{ONE_CLICK_BODY, OneClickError, one_click_unsubscribe_uri};
pub use possible_addresses::{PossibleAddress, find_possible_addresses};
pub use results_header::remove_fields;
pub use sign::DkimSigner;
pub use spf::{SpfIdentity, SpfOutcome, SpfResult};
pub use structured_text::strip_comments_and_quotes;
