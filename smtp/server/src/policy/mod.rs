//! Policy rules for messages, senders and recipients, one per file.
//!
//! A rule returns its own failure reply, so that the text is next to the decision.

pub(crate) mod author;
pub(crate) mod failing_target;
mod from_alignment;
mod hello;
mod local_user;
mod loops;
pub(crate) mod machine_name;
pub(crate) mod quota;
pub(crate) mod rate;
pub(crate) mod recipient;
mod recovery;
mod relay;
pub(crate) mod rewrite;
mod sender;
mod sender_authentication;
pub(crate) mod srs_probe;
mod subaddress;
mod unfinished_domains;

pub use recipient::local_domain;

pub(crate) use from_alignment::check as check_name;
pub(crate) use hello::check as check_hello;
pub(crate) use loops::{FORWARDED_FIELD, check as check_loop, check_backend, check_forward};
pub(crate) use relay::RELAYING_DENIED;
pub(crate) use sender::{
    check as check_sender, check_subaddresses, is_own as is_own_address, own_subaddresses,
};
pub(crate) use sender_authentication::{
    fails_spf, has_dns_failure, is_sender_authenticated, sender_proof, sender_trust,
};

use mailrook_smtp_proto::{EnhancedCode, ReplyCode, SmtpReply};
use mailrook_store_api::StoreError;

/// Text of [`store_unreachable`].
const STORE_UNREACHABLE: &str = "the mail store is temporarily unavailable, try again later";

/// Defers a request because the store is unavailable. A failed lookup never causes a permanent
/// rejection.
pub(crate) fn store_unreachable(error: &StoreError) -> SmtpReply {
    tracing::warn!(%error, "cannot reach the mail store");
    SmtpReply::new(ReplyCode::LocalError451, EnhancedCode::SYSTEM, STORE_UNREACHABLE)
}

/// True for the reply of [`store_unreachable`], which SMTP identifies only by its text.
pub(crate) fn is_store_unreachable(reply: &str) -> bool {
    reply.ends_with(STORE_UNREACHABLE)
}
